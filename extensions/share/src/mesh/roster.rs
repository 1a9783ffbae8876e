//! The task that watches membership changes, starts a reader task for each member, and closes the
//! mesh when this node leaves.

use std::sync::Arc;
use std::time::Duration;

use chinwag::cluster::{State, WorkGuard};
use chinwag::{Event, Member, Watch};
use futures_lite::future::{or, zip};

use super::protocol::{Protocol, Run, Sink};
use super::{Mesh, reader};

/// The time for which a node that has left keeps serving its streams, so that other members can
/// read the last chunks.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for which a leave waits for the members that read from this node.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the task that starts and stops stream readers as members come and go. Dropping the task,
/// even if it was never polled, ends all of the extension's streams. With a `guard`, the source
/// works until the node's handlers have ended.
pub(super) fn follow_view<P: Protocol>(
    mesh: Arc<Mesh<P>>,
    mut watch: Watch,
    guard: Option<WorkGuard>,
) -> impl Future<Output = ()> {
    let roster = Roster(mesh);
    async move {
        let read = async {
            watch.members().members().iter().for_each(|member| roster.see(member));
            roster.follow(&mut watch).await;
            roster.close();

            // Handlers still read the registry, whereas messages have no subscription left.
            if let Some(guard) = &guard
                && !P::READS_LEAVERS
            {
                or(guard.drained_last(), roster.follow(&mut watch)).await;
            }
            roster.0.with(|state, effects| state.feeds.cancel_all(effects));
        };

        let serve = async {
            let Some(guard) = &guard else { return };
            guard.leaving().await;
            P::prepare_leave(&roster.0, SETTLE_TIMEOUT).await;
            guard.drained_last().await;
        };

        zip(read, serve).await;
        roster.finish();
        drop(guard);
        roster.0.runtime.sleep(DRAIN_TIMEOUT).await;
    }
}

struct Roster<P: Protocol>(Arc<Mesh<P>>);

impl<P: Protocol> Roster<P> {
    /// Applies membership events to the incoming streams, until this node has left, is evicted or
    /// ends.
    async fn follow(&self, watch: &mut Watch) {
        while let Some(event) = watch.next().await {
            match event {
                Event::LeaveCompleted { .. } | Event::Evicted => return,
                Event::Lost(_) => {
                    let Some(node) = self.0.node.upgrade() else { return };
                    *watch = node.watch();
                    let view = watch.members();

                    self.0.with(|state, effects| state.feeds.handle_lost_events(view, effects));
                    view.members().iter().for_each(|member| self.see(member));

                    // The end of this node's own leave may have been among the lost events.
                    let has_left = view.local().state == State::Left;
                    if has_left && !self.0.with(|state, _| state.is_closed) {
                        return;
                    }
                }
                event => {
                    if let Some(member) = event.member() {
                        self.see(member);
                    }
                }
            }
        }
    }

    fn see(&self, member: &Member) {
        let mesh = &self.0;
        let token = mesh.with(|state, effects| {
            // A member that is gone will not resume its stream, and must not hold up publishers.
            if !member.state.is_live() && state.sessions.is_parked(Run::of(member)) {
                state.sessions.end(Run::of(member), effects);
            }
            state.feeds.handle_member(member, effects)
        });

        if let Some(token) = token {
            drop(mesh.runtime.spawn(reader::read(mesh.clone(), token)));
        }
    }

    /// Ends the subscriptions, watches and waits of this node.
    fn close(&self) {
        self.0.with(|state, effects| {
            state.is_closed = true;
            state.feeds.sink.close(effects);
            effects.note_progress();
        });
    }

    /// Has each session send what it has queued, and then end with `Ending::Finished`.
    fn finish(&self) {
        self.0.with(|state, effects| {
            state.is_finished = true;
            state.sessions.wake_all(effects);
        });
    }
}

impl<P: Protocol> Drop for Roster<P> {
    fn drop(&mut self) {
        self.close();
        self.finish();
        self.0.with(|state, effects| state.feeds.cancel_all(effects));
        self.0.with(|state, effects| state.sessions.end_all(effects));
    }
}
