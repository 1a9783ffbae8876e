//! chinwag with other libraries of the Rust ecosystem. They take long to build, so these tests need
//! the feature `ecosystem`.

mod grpc;
mod http;
mod middleware;
mod outages;
mod sessions;
mod web_leave;
#[expect(unreachable_pub, reason = "it is the text of a guide")]
mod web_server;

chinwag_sim::simulate_system!();
