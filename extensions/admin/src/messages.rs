//! The messages of the service: questions, and commands.

use std::fmt;

use chinwag::{Layout, Layouts, Message};
use rkyv::{Archive, Serialize};

use crate::answers::{Counts, Description, GoneMember, Keys, SeenEvent};

/// Asks a node how it runs.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct Describe;

impl Message for Describe {
    type Reply = Description;
    const NAME: &'static str = "describe";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// Asks for the last events that a node has seen, the oldest first.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct ListEvents {
    /// The id of the member that they are about; `None` for all events.
    pub about: Option<u64>,
}

impl Message for ListEvents {
    type Reply = Vec<SeenEvent>;
    const NAME: &'static str = "list events";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// Asks for the members that died or left and that a node still remembers.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct ListGone;

impl Message for ListGone {
    type Reply = Vec<GoneMember>;
    const NAME: &'static str = "list gone";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// Asks for what a node has counted.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct Count;

impl Message for Count {
    type Reply = Counts;
    const NAME: &'static str = "count";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// Has the node leave the cluster in good order. It is answered when the leave has begun. The
/// process goes on.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct Leave;

impl Message for Leave {
    type Reply = ();
    const NAME: &'static str = "leave";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// Has the node put another member out: [`Node::evict`](chinwag::Node::evict).
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct Evict {
    /// The id of the other member.
    pub id: u64,
}

impl Message for Evict {
    type Reply = ();
    const NAME: &'static str = "evict";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
}

/// Has the node's replica of `chinwag-store` forget a replica that is gone for good. A node without
/// a store answers with an error.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct ForgetReplica {
    /// The id of the replica that is gone.
    pub id: u64,
}

impl Message for ForgetReplica {
    type Reply = ();
    const NAME: &'static str = "forget replica";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// Asks for the keys that a node accepts. A node without a secret answers with an error.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct ListKeys;

impl Message for ListKeys {
    type Reply = Keys;
    const NAME: &'static str = "list keys";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// Has the node accept one more secret: [`Security::install`](chinwag::Security::install). Only a
/// [`Guest`](chinwag::Guest) that has a secret itself sends this encrypted. `Debug` does not show
/// the secret.
#[derive(Archive, Serialize, Clone)]
#[rkyv(derive(Layout))]
pub struct InstallKey {
    /// The secret as [`Secret::write_new`](chinwag::Secret::write_new) writes it.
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

/// Has the node encrypt with another key: [`Security::use_key`](chinwag::Security::use_key).
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct UseKey {
    /// The key: [`KeyId::get`](chinwag::KeyId::get).
    pub key: u32,
}

impl Message for UseKey {
    type Reply = ();
    const NAME: &'static str = "use key";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// Has the node accept a key no longer: [`Security::remove`](chinwag::Security::remove), which
/// refuses while a live member uses the key.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct RemoveKey {
    /// The key: [`KeyId::get`](chinwag::KeyId::get).
    pub key: u32,
}

impl Message for RemoveKey {
    type Reply = ();
    const NAME: &'static str = "remove key";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
}
