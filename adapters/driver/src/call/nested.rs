//! Calls that a handler makes: they end with the call that it answers, and continue its trace.

use chinwag_core::id::NodeId;

use crate::call::balanced::Balanced;
use crate::call::client::Client;
use crate::call::fan_out::FanOut;
use crate::call::target::Target;
use crate::serve::context::Context;
use crate::serve::service::Service;

impl Context {
    /// A client for nested calls. Whatever timeout it is given, its calls end when this
    /// one does; their spans are children of the handler's. Its one-way messages have this call's
    /// deadline too: send work that may take longer through a client of [`Context::node`].
    pub fn client<S>(&self, peer: impl Into<NodeId>) -> Client<S> {
        Client::new(self.target(peer.into()))
    }

    /// [`Node::balanced`](crate::Node::balanced) for nested calls, which end as those of
    /// [`Context::client`] do. All of them on a node share one budget for retries.
    pub fn balanced<S: Service>(&self) -> Balanced<S> {
        Balanced::nested(self.target(self.shared().node.id))
    }

    /// [`Node::fan_out`](crate::Node::fan_out) for nested calls, which end as those of
    /// [`Context::client`] do, [kept](FanOut::keep_rest) ones too.
    pub fn fan_out<S: Service>(
        &self,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> FanOut<S> {
        FanOut::new(self.target(self.shared().node.id), members)
    }

    fn target(&self, peer: NodeId) -> Target {
        let mut target = Target::new(self.shared().clone(), peer, self.caller_number());
        target.options.trace = self.trace();
        target.options.deadline = self.deadline();
        target.depth = self.depth_within();
        target
    }
}
