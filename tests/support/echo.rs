//! A minimal service, for tests that only need something to call.

use chinwag::{Context, View, message, service};

/// A request for its number plus one.
#[message(name = "add", reply = u64)]
pub struct Add(pub u64);

/// A request for the id of the called node.
#[message(name = "who", reply = u64)]
pub struct Who;

/// A request for the epoch of the called node.
#[message(name = "run", reply = u64)]
pub struct Run;

/// A request that is never answered.
#[message(name = "hang", idempotent)]
pub struct Hang;

/// The service that answers these requests.
#[derive(Clone)]
pub struct Echo;

#[service(name = "echo")]
impl Echo {
    async fn add(&self, add: View<Add>) -> u64 {
        add.0.to_native() + 1
    }

    async fn who(&self, cx: &Context, _: View<Who>) -> u64 {
        cx.node().map_or(0, |node| node.id().get())
    }

    async fn run(&self, cx: &Context, _: View<Run>) -> u64 {
        cx.node().map_or(0, |node| node.epoch().get())
    }

    async fn hang(&self, _: View<Hang>) {
        std::future::pending::<()>().await;
    }
}
