//! [`Administration`]: the admin service and its handlers.

use std::fmt;
use std::sync::Arc;

use chinwag::cluster::WeakNode;
use chinwag::security::{KeyId, Security, SecurityMode};
use chinwag::server::{Handler, Methods};
use chinwag::{Code, Context, Node, Secret, Service, Status, View};

use crate::Admin;
use crate::answers::{Counts, Description, GoneMember, Keys, SeenEvent};
use crate::founding::{GetFounding, PermitFounding};
use crate::history::History;
use crate::links::{self, CheckLinks};
use crate::messages::{
    Count, Describe, Evict, ForgetReplica, InstallKey, Leave, ListEvents, ListGone, ListKeys,
    RemoveKey, UseKey,
};
use crate::raft::{SetVoters, TakeBackup};
use crate::status::{GetStatus, NodeStatus};

/// The RPC service that [`Admin`] adds to a node. Call it through a client of this type:
/// `guest.client::<Administration>(id)`.
pub struct Administration {
    node: WeakNode,
    admin: Admin,
    history: Arc<History>,
}

impl Administration {
    pub(crate) const fn new(node: WeakNode, admin: Admin, history: Arc<History>) -> Self {
        Self { node, admin, history }
    }

    pub(crate) fn node(&self) -> Result<Node, Status> {
        self.node.upgrade().ok_or_else(|| Status::new(Code::Unavailable, "the node has ended"))
    }

    /// Returns the node if its `Admin` setting and security mode allow commands. Otherwise, or if
    /// the node has ended, returns an error with the reason.
    pub(crate) fn commanded(&self) -> Result<Node, Status> {
        let node = self.node()?;
        let refusal = match self.admin {
            Admin::Open => return Ok(node),
            Admin::Secured => match node.security().map(|security| security.mode()) {
                Some(SecurityMode::Required) => return Ok(node),
                Some(_) => "it takes no commands while it also hears nodes that do not encrypt",
                None => "it takes no commands, because it has no secret that would protect them",
            },
            Admin::ReadOnly => "it takes no commands: its program has added `Admin::ReadOnly`",
        };
        Err(refused(&refusal))
    }
}

pub(crate) fn refused(why: &dyn fmt::Display) -> Status {
    Status::new(Code::AppError, why.to_string())
}

fn security(node: &Node) -> Result<Security<'_>, Status> {
    node.security().ok_or_else(|| refused(&"it has no secret"))
}

impl Service for Administration {
    const NAME: &'static str = "chinwag.admin";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Describe>().add::<ListEvents>().add::<ListGone>().add::<Count>();
        methods.add::<Leave>().add::<Evict>().add::<ForgetReplica>();
        methods.add::<ListKeys>().add::<InstallKey>().add::<UseKey>().add::<RemoveKey>();
        methods.add::<GetStatus>().add::<SetVoters>().add_stream::<TakeBackup>();
        methods.add::<CheckLinks>();
        methods.add::<GetFounding>().add::<PermitFounding>();
    }
}

impl Handler<Describe> for Administration {
    async fn handle(&self, _: &Context, _: View<Describe>) -> Result<Description, Status> {
        let clock_nanos = self.node()?.now().wall.as_nanos();
        Ok(Description { version: env!("CARGO_PKG_VERSION").into(), clock_nanos })
    }
}

impl Handler<ListEvents> for Administration {
    async fn handle(&self, _: &Context, list: View<ListEvents>) -> Result<Vec<SeenEvent>, Status> {
        Ok(self.history.read(list.about.as_ref().map(|id| id.to_native())))
    }
}

impl Handler<ListGone> for Administration {
    async fn handle(&self, _: &Context, _: View<ListGone>) -> Result<Vec<GoneMember>, Status> {
        let node = self.node()?;
        let members = node.members();
        let now = node.now();
        Ok(members.gone().iter().map(|gone| GoneMember::new(gone, now)).collect())
    }
}

impl Handler<Count> for Administration {
    async fn handle(&self, _: &Context, _: View<Count>) -> Result<Counts, Status> {
        Ok(Counts::new(&self.node()?))
    }
}

impl Handler<GetStatus> for Administration {
    async fn handle(&self, _: &Context, _: View<GetStatus>) -> Result<NodeStatus, Status> {
        Ok(NodeStatus::of(&self.node()?))
    }
}

impl Handler<CheckLinks> for Administration {
    async fn handle(&self, cx: &Context, check: View<CheckLinks>) -> Result<Vec<u64>, Status> {
        let ids = check.ids.iter().map(|id| id.to_native()).collect();
        Ok(links::unreachable(&self.node()?, ids, cx.remaining()).await)
    }
}

impl Handler<Leave> for Administration {
    async fn handle(&self, _: &Context, _: View<Leave>) -> Result<(), Status> {
        let node = self.commanded()?;
        let leaving = node.clone();
        // Leave in a separate task. A leave waits for all calls in flight, including this one.
        node.spawn(async move {
            let _ = leaving.leave().await;
        });
        Ok(())
    }
}

impl Handler<Evict> for Administration {
    async fn handle(&self, _: &Context, evict: View<Evict>) -> Result<(), Status> {
        self.commanded()?.evict(evict.id.to_native()).map_err(|error| refused(&error))
    }
}

impl Handler<ForgetReplica> for Administration {
    async fn handle(&self, cx: &Context, forget: View<ForgetReplica>) -> Result<(), Status> {
        crate::store::forget(cx, &self.commanded()?, forget.id.to_native()).await
    }
}

impl Handler<ListKeys> for Administration {
    async fn handle(&self, _: &Context, _: View<ListKeys>) -> Result<Keys, Status> {
        let node = self.node()?;
        let security = security(&node)?;
        let accepted = security.keys().into_iter().map(KeyId::get).collect();
        Ok(Keys { in_use: security.key_in_use().get(), accepted })
    }
}

impl Handler<InstallKey> for Administration {
    async fn handle(&self, _: &Context, install: View<InstallKey>) -> Result<(), Status> {
        let node = self.commanded()?;
        let secret: Secret = install.secret.parse().map_err(|error| refused(&error))?;
        security(&node)?.install(&secret).map(drop).map_err(|error| refused(&error))
    }
}

impl Handler<UseKey> for Administration {
    async fn handle(&self, _: &Context, used: View<UseKey>) -> Result<(), Status> {
        let node = self.commanded()?;
        security(&node)?.use_key(KeyId::new(used.key.to_native())).map_err(|error| refused(&error))
    }
}

impl Handler<RemoveKey> for Administration {
    async fn handle(&self, _: &Context, removed: View<RemoveKey>) -> Result<(), Status> {
        let node = self.commanded()?;
        security(&node)?
            .remove(KeyId::new(removed.key.to_native()))
            .map_err(|error| refused(&error))
    }
}

impl fmt::Debug for Administration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Administration").field("admin", &self.admin).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    /// Guards the wire format, because tools and nodes of different releases call each other.
    #[test]
    fn the_messages_do_not_change() -> Result<(), chinwag::error::LayoutsError> {
        chinwag::messages::check_layouts::<super::Administration>("src/service.layouts")
    }
}
