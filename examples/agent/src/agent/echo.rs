//! [`Echo`]: the one service of an agent. It returns the text that it receives, and the time of
//! receipt.

use chinwag::{Clock, View, message, service};

pub(super) struct Echo {
    clock: Clock,
}

impl Echo {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock }
    }
}

#[message(name = "say", reply = SayReply)]
pub(super) struct Say {
    pub(super) text: String,
}

#[message]
pub(super) struct SayReply {
    pub(super) text: String,
    /// A [`Timestamp`](chinwag::Timestamp) of the member that was called.
    pub(super) stamp: u64,
}

#[service(name = "echo")]
impl Echo {
    async fn say(&self, say: View<Say>) -> SayReply {
        SayReply { text: say.text.as_str().to_owned(), stamp: self.clock.now().get() }
    }
}
