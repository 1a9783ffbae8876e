//! A handle's side: the [`finder`] searches for the leader, and the [`router`] sends it requests.

mod catch_up;
mod finder;
mod operator;
mod router;
mod stale;
mod watch;

pub(super) use self::finder::pause_after;
pub(super) use self::operator::Operator;
pub(super) use self::router::{Router, Routers, is_transient};
pub use self::watch::Watcher;
