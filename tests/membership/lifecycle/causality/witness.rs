//! [`Witness`]: a service that passes its calls to the story, which then plays both ends.

use chinwag::{Incoming, Outgoing, Raw, service};
use tokio::sync::{mpsc, oneshot};

/// A handler that has begun. It returns when this value is dropped.
pub(super) struct Visit {
    /// The handler's halves, if the call is a stream.
    pub(super) halves: Option<(Incoming<Raw>, Outgoing<Raw>)>,
    _hold: oneshot::Sender<()>,
}

pub(super) struct Witness(pub(super) mpsc::UnboundedSender<Visit>);

#[service(name = "witness")]
impl Witness {
    #[method(name = "ask")]
    pub(super) async fn ask(&self) {
        self.visit(None).await;
    }

    #[method(name = "tell", one_way)]
    pub(super) async fn tell(&self) {
        self.visit(None).await;
    }

    #[method(name = "talk")]
    pub(super) async fn talk(&self, incoming: Incoming<Raw>, outgoing: Outgoing<Raw>) {
        self.visit(Some((incoming, outgoing))).await;
    }
}

impl Witness {
    async fn visit(&self, halves: Option<(Incoming<Raw>, Outgoing<Raw>)>) {
        let (hold, released) = oneshot::channel();
        assert!(self.0.send(Visit { halves, _hold: hold }).is_ok(), "the story goes on");
        released.await.expect_err("the story only drops it");
    }
}
