//! The service of the stories that need only something to call.

use chinwag::{Context, View, message, service};

/// Is answered with its number plus one.
#[message(name = "add", reply = u64)]
pub(crate) struct Add(pub(crate) u64);

/// Is answered with the id of the called node.
#[message(name = "who", reply = u64)]
pub(crate) struct Who;

/// Is answered with the epoch of the called node.
#[message(name = "run", reply = u64)]
pub(crate) struct Run;

/// Is never answered.
#[message(name = "hang", idempotent)]
pub(crate) struct Hang;

#[derive(Clone)]
pub(crate) struct Echo;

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
