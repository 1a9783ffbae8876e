//! The program of the README: `cargo run --example hello`.
#![expect(clippy::print_stdout, reason = "it prints the reply")]

use std::time::Duration;

use chinwag::tokio::Node;
use chinwag::{Consistency, Status, View, message, service};

#[message(name = "hello", reply = String)]
struct Hello {
    name: String,
}

struct Greeter;

#[service(name = "greeter")] // also generates `GreeterClient`
impl Greeter {
    async fn hello(&self, hello: View<Hello>) -> Result<String, Status> {
        Ok(format!("Hello, {}!", hello.name)) // read in place, not copied
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Two nodes in one program. Usually each has its own process and host.
    let one = Node::builder(1, "127.0.0.1:0".parse()?).cluster("demo").start().await?;
    one.add_service(Greeter)?;
    let two = Node::builder(2, "127.0.0.1:0".parse()?)
        .cluster("demo")
        .seeds([one.local_addr().to_string()])
        .start() // binds a port; joins in the background
        .await?;

    two.wait_for(|members| members.live() >= 2, Duration::from_secs(10)).await?;
    let peer = two.select(Consistency::One)?[0];
    let reply = GreeterClient(two.client(peer)).hello(&Hello { name: "Ada".into() }).await?;
    println!("node {peer} says: {}", *reply);

    two.leave().await?;
    one.leave().await?;
    Ok(())
}
