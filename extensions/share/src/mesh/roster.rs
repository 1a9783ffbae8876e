//! The task that watches membership changes, starts a reader task for each member, and closes the
//! mesh when this node leaves.

use std::sync::Arc;
use std::time::Duration;

use chinwag::cluster::State;
use chinwag::{Event, Member, Watch};

use super::protocol::Protocol;
use super::{Mesh, reader};

/// The time for which a node that has left keeps serving its streams, so that other members can
/// read the last chunks.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the task that starts and stops stream readers as members come and go. Dropping the task,
/// even if it was never polled, ends all of the extension's streams.
pub(super) fn follow_view<P: Protocol>(
    mesh: Arc<Mesh<P>>,
    watch: Watch,
) -> impl Future<Output = ()> {
    let roster = Roster(mesh);
    async move {
        roster.follow(watch).await;
        roster.close();
        roster.0.runtime.sleep(DRAIN_TIMEOUT).await;
    }
}

struct Roster<P: Protocol>(Arc<Mesh<P>>);

impl<P: Protocol> Roster<P> {
    /// Applies membership events to the incoming streams, until this node has left, is evicted or
    /// ends.
    async fn follow(&self, mut watch: Watch) {
        watch.members().members().iter().for_each(|member| self.see(member));
        while let Some(event) = watch.next().await {
            match event {
                Event::LeaveCompleted { .. } | Event::Evicted => return,
                Event::Lost(_) => {
                    let Some(node) = self.0.node.upgrade() else { return };
                    watch = node.watch();
                    let view = watch.members();
                    if view.local().state == State::Left {
                        return;
                    }
                    self.0.with(|state, effects| state.feeds.handle_lost_events(view, effects));
                    view.members().iter().for_each(|member| self.see(member));
                }
                event => event.member().into_iter().for_each(|member| self.see(member)),
            }
        }
    }

    fn see(&self, member: &Member) {
        let mesh = &self.0;
        if let Some(ticket) = mesh.with(|state, effects| state.feeds.handle_member(member, effects))
        {
            drop(mesh.runtime.spawn(reader::read(mesh.clone(), ticket)));
        }
    }

    /// Marks the extension as closed, and cancels all incoming streams. Each outgoing stream sends
    /// its queued data, and then ends with `Ending::Finished`.
    fn close(&self) {
        self.0.with(|state, effects| {
            state.is_closed = true;
            state.feeds.close(effects);
            state.sessions.wake_all(effects);
            effects.note_progress();
        });
    }
}

impl<P: Protocol> Drop for Roster<P> {
    fn drop(&mut self) {
        self.close();
        self.0.with(|state, effects| state.sessions.end_all(effects));
    }
}
