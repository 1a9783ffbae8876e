use chinwag_tokio::{Status, View, message, service};

#[message(name = "hello", reply = String)]
struct Hello;

struct Greeter;

#[service(name = "greeter")]
impl Greeter {
    async fn hello(&self, _: View<Hello>) -> Result<u64, Status> {
        Ok(0)
    }
}

fn main() {}
