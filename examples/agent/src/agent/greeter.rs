//! [`Greeter`]: the service of the README's first program, so that it has somebody to call.

use chinwag::{Status, View, message, service};

/// Says hello to a name.
#[message(name = "hello", reply = String)]
pub(super) struct Hello {
    name: String,
}

pub(super) struct Greeter;

#[service(name = "greeter")]
impl Greeter {
    async fn hello(&self, hello: View<Hello>) -> Result<String, Status> {
        Ok(format!("Hello, {}!", hello.name))
    }
}
