//! The methods of a [`Node`] that read its member list.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use chinwag_core::membership::Snapshot;
use chinwag_core::time::Instant;

use crate::base::runtime::Alarm;
use crate::life::watch::{Members, WaitError, Watch};
use crate::node::handle::Node;

/// # Members
impl Node {
    /// Returns the latest member list (the view), without taking a lock. It also has the dead and
    /// departed members that the node still remembers.
    pub fn members(&self) -> Members {
        self.shared().view.members()
    }

    /// Subscribes to membership events from now on. The watch also has the member list that the
    /// events start from.
    pub fn watch(&self) -> Watch {
        self.shared().view.watch()
    }

    /// Waits until the member list satisfies `condition`, and returns that list.
    ///
    /// # Errors
    /// [`WaitError`] when `timeout` passes or the node ends first.
    pub async fn wait_for(
        &self,
        mut condition: impl FnMut(&Snapshot) -> bool,
        timeout: Duration,
    ) -> Result<Members, WaitError> {
        let shared = self.shared();
        let deadline = shared.node.runtime.now().mono + timeout;
        shared.node.life.quick_results.extend().await;
        let mut alarm = Alarm::new(&*shared.node.runtime);
        let mut watch = shared.view.watch();
        loop {
            // The watch was created before this read, so it reports every later change.
            let members = shared.view.members();
            if condition(&members) {
                return Ok(members);
            }
            next_view(&mut watch, &mut alarm, deadline).await?;
        }
    }
}

/// Waits until another member list is published.
async fn next_view(
    watch: &mut Watch,
    alarm: &mut Alarm,
    deadline: Instant,
) -> Result<(), WaitError> {
    poll_fn(|cx| match watch.poll_published(cx) {
        Poll::Ready(true) => Poll::Ready(Ok(())),
        Poll::Ready(false) => Poll::Ready(Err(WaitError::Closed)),
        Poll::Pending => alarm.poll(cx, Some(deadline)).map(|()| Err(WaitError::TimedOut)),
    })
    .await
}
