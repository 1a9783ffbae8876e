//! [`Resident`]: a user's value that is dropped on its node's thread.

use std::ops::Deref;
use std::sync::Arc;

use crate::life::owned_task::OwnedTask;
use crate::life::scope::Scope;

/// A wrapper that drops a user's service on its node's thread. Where
/// [`Runtime::is_here`](crate::Runtime::is_here) is false, the drop moves to a task, which
/// [`Node::shutdown`](crate::Node::shutdown) waits for.
pub(crate) struct Resident<T> {
    /// The wrapped value. `None` only during the drop.
    value: Option<T>,
    home: Option<Arc<Scope>>,
    /// A pointer to [`drop_at_home`]. Storing it keeps that function's `Send + 'static` bounds off
    /// the public types that contain a `Resident`.
    drop: fn(T, &Arc<Scope>),
}

impl<T: Send + 'static> Resident<T> {
    pub(crate) fn new(value: T, home: Option<Arc<Scope>>) -> Self {
        Self { value: Some(value), home, drop: drop_at_home }
    }
}

impl<T> Deref for Resident<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("only the drop takes the value")
    }
}

impl<T> Drop for Resident<T> {
    fn drop(&mut self) {
        if let (Some(value), Some(home)) = (self.value.take(), &self.home) {
            (self.drop)(value, home);
        }
    }
}

fn drop_at_home<T: Send + 'static>(value: T, home: &Arc<Scope>) {
    if home.runtime.is_here() {
        home.enter(|| drop(value));
    } else {
        OwnedTask::spawn_on(home, Box::pin(async move { drop(value) }));
    }
}
