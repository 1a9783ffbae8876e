//! The rules that keep a group to one history, through lost disks, wrong files and second
//! foundings. They protect data, so they always ask their peers afresh.

mod backup;
mod bootstrap;
pub(super) mod cluster_name;
mod founders;
mod identity;
mod owner;
mod recovery;
mod rivals;
pub(super) mod witness;

pub(super) use self::backup::backup;
pub(super) use self::bootstrap::{Bootstrap, EmptyReplica, has_history, is_left_out};
pub(super) use self::founders::Founders;
pub(super) use self::identity::{GroupClaim, GroupIdentity, first_term};
pub(super) use self::owner::{Owner, is_other_kind, other_kind};
pub use self::recovery::{BackupError, Recovered};
pub(super) use self::rivals::{Rivals, rival_warning};
