//! chinwag with other libraries of the Rust ecosystem. They take long to build, so these tests need
//! the feature `ecosystem`.

mod grpc;
mod http;
mod middleware;
mod outages;
mod sessions;

chinwag_sim::simulate_system!();
