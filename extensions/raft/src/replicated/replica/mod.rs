//! A replica's side: its [`task`] from start to end, and its [`service`], which answers handles as
//! a [`leader`] and openraft's calls as a [`follower`].

mod departures;
mod follower;
mod ignored_fields;
mod leader;
mod read;
mod run_to_end;
mod service;
mod shards;
mod shared;
mod task;
mod write;

pub(super) use self::departures::Abandoned;
pub(super) use self::ignored_fields::refuse_request;
pub(super) use self::leader::{Leader, behind, can_serve, check_voter_count, since_quorum_ack};
pub(crate) use self::service::{RaftMember, Replica};
pub(super) use self::shards::Shards;
pub(super) use self::shared::ReplicaShared;
pub(super) use self::task::{ReplicaTask, Signals};
