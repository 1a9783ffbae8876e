//! [`Serve`]: the interface through which a link passes its peer's calls to the services.

use std::collections::VecDeque;
use std::sync::Arc;

use chinwag_core::__driver::rpc::RefusedCalls;
use chinwag_core::rpc::Event;
use chinwag_core::time::Now;

use crate::link::handle::Link;

/// The server side of a node. A link knows nothing of services: it passes incoming calls to the
/// [`Inbound`] that this trait creates for it.
pub(crate) trait Serve: Send + Sync {
    /// Creates the dispatcher for the calls that arrive on `link`. The link's task drives it.
    fn inbound(self: Arc<Self>, link: &Arc<Link>) -> Box<dyn Inbound>;
}

/// The dispatcher that runs the handlers for the calls arriving on one connection.
pub(crate) trait Inbound: Send {
    /// Handles the requests, one-way messages and cancellations in `events`, in order. It may
    /// remove any event from the queue. No lock is held during the call. Returns the number of
    /// calls whose handlers it has given to other tasks.
    fn handle(&mut self, now: Now, events: &mut VecDeque<Event>) -> usize;

    /// Counts calls that the connection has refused as failures of their method.
    fn count_refused(&self, _calls: RefusedCalls) {}

    /// Returns whether the connection must stay open while it is idle, because the peer could not
    /// otherwise say that it has added a service (`docs/protocol.md` §5.5.9).
    fn awaits_notice(&self) -> bool {
        false
    }

    /// Cancels the handlers of all open calls, because the connection has closed.
    fn finish(&mut self);
}
