//! [`ClusterExtension`]: a plug-in that adds services and tasks to a running node, and
//! [`NodeExt`], the methods of a node that only such plug-ins need.

use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use chinwag_core::__driver::endpoint::Reach;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{Destination, MetadataError};

use crate::health::part::Parts;
use crate::message::codec::Encoded;
use crate::node::handle::Node;
use crate::node::membership::STORE_KEY;
use crate::serve::service::Service;

/// A plug-in that [`Node::add_extension`] adds to a running node. It can add services, watch the
/// members and spawn tasks, through the [`Node`] and the module [`extension`](crate::extension).
/// `docs/extensions.md` describes how to write and test one, and its lifecycle.
///
/// Its tasks and services should hold only a [`WeakNode`](crate::cluster::WeakNode), clients,
/// clocks and watches, because these do not keep the node alive. A simulated leave or crash ends
/// the node anyway, so only a test that drops its last handle finds a leaked `Node`.
///
/// Keep serving other members while they leave, because their handlers may still use the extension.
/// A task that follows the members should stop at `Event::LeaveCompleted { .. }`, because its own
/// node is no member from then on.
///
/// `init` runs in the caller's task, without a time limit. The node neither lists nor orders its
/// extensions. If one is added twice, its second `add_service` fails.
///
/// To depend on another extension, give your settings struct a field for the other extension's
/// handle. The handle is the value that `add_extension` returns.
///
/// ```
/// use chinwag::error::AddServiceError;
/// use chinwag::{ClusterExtension, Node};
///
/// struct Hear;
///
/// impl ClusterExtension for Hear {
///     type Output = ();
///     type Error = AddServiceError;
///
///     async fn init(self, node: &Node) -> Result<(), AddServiceError> {
///         let mut changes = node.watch(); // which does not keep the node alive
///         node.spawn(async move {
///             while let Some(event) = changes.next().await {
///                 let _ = event;
///             }
///         });
///         Ok(())
///     }
/// }
/// ```
pub trait ClusterExtension: Send {
    /// The extension's handle, which `init` returns to the user.
    type Output;
    /// The error returned when the extension cannot start.
    type Error;

    /// Starts the extension on `node`.
    fn init(self, node: &Node) -> impl Future<Output = Result<Self::Output, Self::Error>> + Send;
}

/// The methods of a [`Node`] that only extensions need.
pub trait NodeExt {
    /// Returns the list through which extensions report to `chinwag status`.
    fn parts(&self) -> &Parts;

    /// Returns the name of the node's cluster, by which an extension can recognise its own files.
    fn cluster_name(&self) -> &str;

    /// Waits until [`Node::check_need`] passes for `name`. Only a change of a condition wakes the
    /// future, not the passing of time. It does not keep the node alive.
    fn need_met(&self, name: String) -> impl Future<Output = ()> + Send + use<Self>;

    /// Returns whether calls reach `member`. A connection that answers no pings counts as `Failed`.
    /// A failed dial is repeated in the background, so that a later result is up to date.
    fn probe_reach(&self, member: NodeId) -> Reach;

    /// Returns the node's `Config::pause_forgiven`, or zero if the node has ended.
    fn pause_forgiven(&self) -> Duration;

    /// Returns the service that was added as the type `S`, while it is being served.
    fn service<S: Service>(&self) -> Option<Arc<S>>;

    /// Returns whether the node listens on loopback and advertises that, so that no other host can
    /// reach it.
    fn is_on_loopback(&self) -> bool;

    /// Sets the metadata entry `store`, which [`Node::set_metadata_entry`] refuses. It marks the
    /// node as a replica of the store.
    ///
    /// # Errors
    /// See [`MetadataError`]; nothing has changed then.
    fn set_store_entry(&self, value: &str) -> Result<(), MetadataError>;
}

impl NodeExt for Node {
    fn parts(&self) -> &Parts {
        &self.shared().parts
    }

    fn cluster_name(&self) -> &str {
        &self.shared().node.cluster
    }

    fn need_met(&self, name: String) -> impl Future<Output = ()> + Send + use<> {
        let conditions = self.shared().conditions.clone();
        async move {
            let mut registration = conditions.waiters.registration();
            poll_fn(|cx| {
                registration.register(cx.waker());
                if conditions.check(&[&name]).is_ok() { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
        }
    }

    fn probe_reach(&self, member: NodeId) -> Reach {
        let links = &self.shared().links;
        let Some(addr) = self.members().get(member).map(|member| member.addr) else {
            return Reach::Failed;
        };
        let to = Destination::new(addr, Some(member));
        let reach = links.reach(self.now(), to);
        if reach == Reach::Failed {
            links.dial_if_due(self.now(), to);
        }
        if links.routes().is_silent(member) { Reach::Failed } else { reach }
    }

    fn pause_forgiven(&self) -> Duration {
        self.shared()
            .membership(|membership| membership.config().pause_forgiven)
            .unwrap_or_default()
    }

    fn service<S: Service>(&self) -> Option<Arc<S>> {
        self.shared().registry.instance()
    }

    fn is_on_loopback(&self) -> bool {
        let addrs = [self.local_addr(), self.advertised_addr()];
        addrs.iter().all(|addr| addr.ip().to_canonical().is_loopback())
    }

    fn set_store_entry(&self, value: &str) -> Result<(), MetadataError> {
        self.edit_metadata(|metadata, _| metadata.with(STORE_KEY, value), |_| {})
    }
}

/// Returns the bytes from which `body` was decoded, or none if it was not received.
pub fn received_bytes<T, C>(body: &Encoded<T, C>) -> &[u8] {
    &body.received
}
