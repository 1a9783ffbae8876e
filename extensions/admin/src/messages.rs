//! The requests of the admin service: read-only questions, and commands.

use std::fmt;

use chinwag::Layout;
use chinwag::messages::{Layouts, Message};
use rkyv::{Archive, Serialize};

use crate::answers::{Counts, Description, GoneMember, Keys, SeenEvent};

/// A request for a node's version and wall-clock time.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct Describe;

impl Message for Describe {
    type Reply = Description;
    const NAME: &'static str = "describe";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// A request for the most recent membership events that a node has seen, oldest first.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct ListEvents {
    /// The id of the member whose events to list, or `None` for all events.
    pub about: Option<u64>,
}

impl Message for ListEvents {
    type Reply = Vec<SeenEvent>;
    const NAME: &'static str = "list events";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// A request for the members that died or left and that a node still remembers.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct ListGone;

impl Message for ListGone {
    type Reply = Vec<GoneMember>;
    const NAME: &'static str = "list gone";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// A request for a node's statistics: in total, per method and per connection.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct Count;

impl Message for Count {
    type Reply = Counts;
    const NAME: &'static str = "count";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// A command that makes the node leave the cluster gracefully. The node replies without waiting for
/// the leave to finish. Its process keeps running.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct Leave;

impl Message for Leave {
    type Reply = ();
    const NAME: &'static str = "leave";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// A command that makes the node remove another member from the cluster, with
/// [`Node::evict`](chinwag::Node::evict).
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct Evict {
    /// The id of the member to evict.
    pub id: u64,
}

impl Message for Evict {
    type Reply = ();
    const NAME: &'static str = "evict";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
}

/// A command that makes the node's `chinwag-store` replica forget another replica, which is
/// permanently gone. A node without a store replies with an error.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct ForgetReplica {
    /// The id of the replica to forget.
    pub id: u64,
}

impl Message for ForgetReplica {
    type Reply = ();
    const NAME: &'static str = "forget replica";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// A request for the ids of the encryption keys that a node accepts. A node without a secret
/// replies with an error.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct ListKeys;

impl Message for ListKeys {
    type Reply = Keys;
    const NAME: &'static str = "list keys";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// A command that makes the node accept an additional secret, with
/// [`Security::install`](chinwag::security::Security::install).
///
/// A [`Guest`](chinwag::Guest) sends this message encrypted only if it has a secret itself. `Debug`
/// does not show the secret.
#[derive(Archive, Serialize, Clone)]
#[rkyv(derive(Layout))]
pub struct InstallKey {
    /// The new secret, in the text format of [`Secret::write_new`](chinwag::Secret::write_new).
    pub secret: String,
}

impl Message for InstallKey {
    type Reply = ();
    const NAME: &'static str = "install key";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

impl fmt::Debug for InstallKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstallKey").finish_non_exhaustive()
    }
}

/// A command that switches the node's encryption to another installed key. See
/// [`Security::use_key`](chinwag::security::Security::use_key).
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct UseKey {
    /// The id of the key to use, from [`KeyId::get`](chinwag::security::KeyId::get).
    pub key: u32,
}

impl Message for UseKey {
    type Reply = ();
    const NAME: &'static str = "use key";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// A command that makes the node stop accepting a key, with
/// [`Security::remove`](chinwag::security::Security::remove). It fails while a live member uses the
/// key.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct RemoveKey {
    /// The id of the key to remove, from [`KeyId::get`](chinwag::security::KeyId::get).
    pub key: u32,
}

impl Message for RemoveKey {
    type Reply = ();
    const NAME: &'static str = "remove key";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
}
