//! The task that follows the view, starts a reader for each member, and closes the mesh.

use std::sync::Arc;
use std::time::Duration;

use chinwag::cluster::State;
use chinwag::{Event, Member, Watch};

use super::protocol::Protocol;
use super::{Mesh, reader};

/// The time that a leaver gives its readers to take the last chunks.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the task. Dropping it closes the mesh, also if it has never run.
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
    /// Returns when this node is no longer a member.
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

    /// Stops reading. Each session sends what it has queued, and then its mark.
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
