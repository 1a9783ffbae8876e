// The crate `chinwag` runs the README's program.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]
//!
//! # Where to look
//!
//! [`Admin`] is the extension, and [`Administration`] the service that it adds. [`wire`] has the
//! messages of the service.
//!
//! The extension does not start, stop or supervise processes, and it keeps nothing on disk.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]

mod answers;
mod founding;
mod history;
mod links;
mod messages;
mod raft;
mod service;
mod status;
mod store;

// The README imports this from the root, so the rustdoc shows it there.
#[doc(inline)]
pub use self::wire::Describe;
pub use service::Administration;

/// The messages of the service [`Administration`], and their replies.
///
/// The questions are [`GetStatus`](wire::GetStatus), [`CheckLinks`](wire::CheckLinks),
/// [`Describe`], [`ListEvents`](wire::ListEvents), [`ListGone`](wire::ListGone),
/// [`Count`](wire::Count), [`GetFounding`](wire::GetFounding) and [`ListKeys`](wire::ListKeys). The
/// other messages are commands.
pub mod wire {
    pub use crate::answers::{
        ConnectionCounts, Counts, Description, GoneMember, Keys, MethodCounts, SeenEvent,
    };
    pub use crate::founding::{FoundingStatus, GetFounding, PermitFounding};
    pub use crate::links::CheckLinks;
    pub use crate::messages::{
        Count, Describe, Evict, ForgetReplica, InstallKey, Leave, ListEvents, ListGone, ListKeys,
        RemoveKey, UseKey,
    };
    pub use crate::raft::{BackupTaken, SetVoters, TakeBackup};
    pub use crate::status::{ConditionReport, GetStatus, NodeStatus, PartReport};
}

use std::sync::Arc;

use chinwag::error::AddServiceError;
use chinwag::{ClusterExtension, Node};

use history::History;

/// The extension that adds the admin service to a node. The variant decides who may send commands,
/// such as leave or evict. Every variant answers read-only questions.
///
/// See [the crate's overview](crate) for an example.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Admin {
    /// The node accepts commands only while it requires the cluster's secret from every peer. So
    /// the sender of a command must have the secret.
    #[default]
    Secured,
    /// The node refuses all commands.
    ReadOnly,
    /// The node accepts commands from every caller, even without a secret. Use this for
    /// development, and on networks that only operators can reach.
    Open,
}

impl ClusterExtension for Admin {
    type Output = ();
    type Error = AddServiceError;

    async fn init(self, node: &Node) -> Result<(), AddServiceError> {
        self.start(node)
    }
}

// Programs may rely on the future of `init` being `Sync`.
const _: fn(&Node) = |node| {
    let _: &dyn Sync = &Admin::default().init(node);
};

impl Admin {
    /// The body of `init`. In an `async fn`, each crate that awaits it would compile it again.
    #[inline(never)]
    fn start(self, node: &Node) -> Result<(), AddServiceError> {
        let history = Arc::new(History::default());
        // Subscribe before adding the service, so that no event is missed.
        let mut events = node.watch();
        node.add_service(Administration::new(node.downgrade(), self, history.clone()))?;
        let weak = node.downgrade();
        node.spawn(async move {
            while let Some(event) = events.next().await {
                let Some(node) = weak.upgrade() else { return };
                history.add(node.now().wall, &event);
            }
        });
        Ok(())
    }
}
