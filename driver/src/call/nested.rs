//! Nested calls, which a handler makes. They inherit the deadline and the trace of the handler's
//! own call.

use chinwag_core::id::NodeId;

use crate::call::balanced::Balanced;
use crate::call::client::Client;
use crate::call::fan_out::FanOut;
use crate::call::target::Target;
use crate::serve::context::Context;
use crate::serve::service::Service;
use crate::stats::trace::Parent;

impl Context {
    /// Returns a client with which this handler can call `peer`. Its calls end at the handler's own
    /// deadline at the latest, because the handler's caller waits no longer. A shorter timeout
    /// still applies. The calls also continue the handler's trace, as children of its span.
    pub fn client<S>(&self, peer: impl Into<NodeId>) -> Client<S> {
        Client::new(self.target(peer.into()))
    }

    /// Returns a client like [`Node::balanced`](crate::Node::balanced), whose calls inherit this
    /// handler's deadline as with [`Context::client`].
    pub fn balanced<S: Service>(&self) -> Balanced<S> {
        Balanced::new(self.target(self.shared().node.id))
    }

    /// Returns a fan-out like [`Node::fan_out`](crate::Node::fan_out), whose calls inherit this
    /// handler's deadline as with [`Context::client`]. That includes calls that
    /// [finish in the background](FanOut::first_and_finish_rest).
    pub fn fan_out<S: Service>(
        &self,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> FanOut<S> {
        FanOut::new(self.target(self.shared().node.id), members)
    }

    fn target(&self, peer: NodeId) -> Target {
        let mut target = Target::new(self.shared().clone(), peer, self.caller_number());
        target.options.trace =
            self.trace().map(|trace| Parent::of_handler(trace, self.headers()).into());
        target.options.deadline = self.deadline();
        target.depth = self.depth_within();
        target
    }
}
