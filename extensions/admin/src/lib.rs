#![doc = include_str!("../README.md")]
//!
//! # Where to look
//!
//! [`Admin`] is the extension, and [`Administration`] the service that it adds. The messages of the
//! service are questions ([`Describe`], [`ListEvents`], [`ListGone`], [`Count`], [`ListKeys`]) and
//! commands ([`Leave`], [`Evict`], [`InstallKey`], [`UseKey`], [`RemoveKey`], [`ForgetReplica`]).
//!
//! It does not start, stop or supervise processes, and it keeps nothing on disk.
#![forbid(unsafe_code)]

mod answers;
mod history;
mod messages;
mod service;
mod store;

pub use answers::{
    ConnectionCounts, Counts, Description, GoneMember, Keys, MethodCounts, SeenEvent,
};
pub use messages::{
    Count, Describe, Evict, ForgetReplica, InstallKey, Leave, ListEvents, ListGone, ListKeys,
    RemoveKey, UseKey,
};
pub use service::Administration;

use std::sync::Arc;

use chinwag::{AddServiceError, ClusterExtension, Node};

use history::History;

/// The extension: whose commands a node takes. Every node that has it answers questions. See
/// [the first page](crate).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Admin {
    /// It takes commands if it hears nobody without the cluster's secret: so whoever sends one has
    /// the secret.
    #[default]
    Secured,
    /// It takes no commands.
    ReadOnly,
    /// It takes commands from everybody who can call it, also without a secret: for development,
    /// and for networks that only operators reach.
    Open,
}

impl ClusterExtension for Admin {
    type Output = ();
    type Error = AddServiceError;

    async fn init(self, node: &Node) -> Result<(), AddServiceError> {
        let history = Arc::new(History::default());
        // Before the service, so that no event is missed.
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
