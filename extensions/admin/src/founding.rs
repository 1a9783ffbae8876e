//! The messages of `chinwag init`, which founds a new cluster's store and Raft groups.

use chinwag::extension::{Existence, NodeExt};
use chinwag::messages::{Layouts, Message};
use chinwag::server::Handler;
use chinwag::{Context, Layout, Status, View};
use rkyv::{Archive, Deserialize, Serialize};

use crate::service::Administration;

/// A request for a node's [`FoundingStatus`]. The node asks no other.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct GetFounding;

impl Message for GetFounding {
    type Reply = FoundingStatus;
    const NAME: &'static str = "get founding";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// The reply to [`GetFounding`]: the [names](crate::wire::PartReport::name) of the node's store and
/// Raft groups, by whether they exist.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, Default)]
#[rkyv(derive(Layout))]
#[non_exhaustive]
pub struct FoundingStatus {
    /// The parts whose replica has no data, and has found no replica that has any.
    pub missing: Vec<String>,
    /// The parts that the node's replica has founded since it started.
    pub founded: Vec<String>,
    /// The parts that the node's replica has found, on its disk or on other nodes.
    pub found: Vec<String>,
    /// Whether the node's set-up still runs, and so may start further parts.
    pub is_setting_up: bool,
}

/// A command that permits a node to found the parts that wait now, and those that start before its
/// set-up ends. The permit ends with the process. Send it to all voters.
#[derive(Archive, Serialize, Clone, Debug)]
#[rkyv(derive(Layout))]
pub struct PermitFounding {
    /// The parts that exist on any node. They get no permit, and lose an earlier one.
    pub except: Vec<String>,
}

impl Message for PermitFounding {
    type Reply = ();
    const NAME: &'static str = "permit founding";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

impl Handler<GetFounding> for Administration {
    async fn handle(&self, _: &Context, _: View<GetFounding>) -> Result<FoundingStatus, Status> {
        let node = self.node()?;
        // This is read first, so that the parts of a set-up that has ended are all listed.
        let is_setting_up = node.parts().is_setting_up();

        let mut status = FoundingStatus { is_setting_up, ..FoundingStatus::default() };
        for (name, part) in node.parts().all() {
            match part.existence() {
                Some(Existence::Missing) => status.missing.push(name),
                Some(Existence::Founded) => status.founded.push(name),
                Some(Existence::Found) => status.found.push(name),
                None => {}
            }
        }
        Ok(status)
    }
}

impl Handler<PermitFounding> for Administration {
    async fn handle(&self, _: &Context, permit: View<PermitFounding>) -> Result<(), Status> {
        let except = permit.except.iter().map(ToString::to_string).collect();
        self.commanded()?.parts().permit_founding(except);
        Ok(())
    }
}
