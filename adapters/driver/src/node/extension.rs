//! [`ClusterExtension`]: a plug-in that adds services and tasks to a running node.

use std::future::Future;

use crate::node::handle::Node;

/// A plug-in that [`Node::add_extension`] adds to a running node. It can add services, watch the
/// members and spawn tasks, all through the public [`Node`]. `docs/extensions.md` describes how to
/// write and test one, and its lifecycle.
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
