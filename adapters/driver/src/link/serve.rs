//! [`Serve`]: what a link needs of whatever answers its peer's calls.

use std::collections::VecDeque;
use std::sync::Arc;

use chinwag_core::rpc::Event;
use chinwag_core::time::Now;

use crate::link::handle::Link;

/// Whatever answers the calls of peers. A link knows no services: it hands the calls that arrive
/// to the [`Inbound`] that this makes for it.
pub(crate) trait Serve: Send + Sync {
    /// The inbound calls of `link`, for the link's task to drive.
    fn inbound(self: Arc<Self>, link: &Arc<Link>) -> Box<dyn Inbound>;
}

/// The inbound calls of one connection.
pub(crate) trait Inbound: Send {
    /// Acts on the requests, one-way messages and cancellations among `events`, in order. It
    /// may take any event out. Called without a lock.
    fn handle(&mut self, now: Now, events: &mut VecDeque<Event>);

    /// Ends every call, because the connection is over.
    fn finish(&mut self);
}
