//! The services of an agent: [`Echo`] and [`Greeter`].

use chinwag::{Clock, Status, View, message, service};

/// Returns the text that it receives, and the time of receipt.
pub struct Echo {
    clock: Clock,
}

impl Echo {
    /// Creates the service, which reads the time from `clock`.
    pub fn new(clock: Clock) -> Self {
        Self { clock }
    }
}

/// Asks for `text` back.
#[message(name = "say", reply = SayReply)]
pub struct Say {
    pub(super) text: String,
}

/// The answer to [`Say`].
#[message]
pub struct SayReply {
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

/// Says hello to a name.
#[message(name = "hello", reply = String)]
pub struct Hello {
    name: String,
}

/// The service that the README's first program calls.
pub struct Greeter;

#[service(name = "greeter")]
impl Greeter {
    async fn hello(&self, hello: View<Hello>) -> Result<String, Status> {
        Ok(format!("Hello, {}!", hello.name))
    }
}
