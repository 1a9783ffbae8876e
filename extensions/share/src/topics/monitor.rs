//! The task that keeps the table of absent publishers current.
//!
//! The view shows when a drain begins, but not when it ends, and it can miss a leave behind a
//! partition. So a node asks other members, which may have read the publisher's stream to its end.

use std::sync::Arc;
use std::time::Duration;

use chinwag::cluster::{GoneMember, State};
use chinwag::monitoring::Health;
use chinwag::protocol::time::WallTime;
use chinwag::server::Handler;
use chinwag::{Context, Event, Member, Members, Status, View, Watch};
use futures_lite::future::or;

use super::Messages;
use super::wire::WhichEnded;
use crate::mesh::protocol::Run;
use crate::mesh::{Mesh, Server, announces};

/// The time between two questions about absent publishers, and the time limit of one.
const INTERVAL: Duration = Duration::from_secs(2);
/// The time after its start within which a node is known to all, unless there is a partition.
const JOIN_TIME: Duration = Duration::from_secs(3);
/// After so many intervals without a new view, only one in so many asks about dead publishers.
const QUIET_INTERVALS: u64 = 30;
/// The number of times that `subscribe` asks about a leaver, because not every member knows.
const QUESTIONS: u32 = 3;
/// The time within which a leave without work is over.
const SHORT_LEAVE: Duration = Duration::from_millis(500);

/// Reviews the table after each event and at intervals, until this node has left or ended.
pub(super) async fn run(mesh: Arc<Mesh<Messages>>, watch: Watch) {
    let poll = async {
        let mut version = 0;
        let mut quiet = 0;
        while let Some(latest) = review(&mesh).map(|view| view.version()) {
            quiet = if version == latest { quiet + 1 } else { 0 };
            version = latest;

            mesh.runtime.sleep(INTERVAL).await;
            let asks_all = quiet < QUIET_INTERVALS || quiet % QUIET_INTERVALS == 0;
            ask(&mesh, |member| asks_all || member.state == State::Left).await;
        }
    };
    or(follow(&mesh, watch), poll).await;
}

/// Reviews the table after each change of the view. Reports a gap for a publisher that this node
/// meets after a partition, because an earlier run of it may have come and gone unseen.
async fn follow(mesh: &Mesh<Messages>, mut watch: Watch) {
    let now = || mesh.runtime.now().wall;
    let is_recent = |at: WallTime| now() < at + JOIN_TIME;
    let start_of =
        |member: &Member| WallTime::UNIX_EPOCH + Duration::from_millis(member.epoch.get());
    let is_joining = || mesh.node.upgrade().is_some_and(|node| node.health() == Health::Joining);

    let started_at = now();
    // This is the last time at which this node was still joining, long after its start.
    let mut alone_at = None;
    while review(mesh).is_some() {
        if !is_recent(started_at) && is_joining() {
            alone_at = Some(now());
        }

        let Ok(event) = mesh.runtime.timeout(INTERVAL / 2, watch.next()).await else { continue };
        alone_at.take_if(|at| !is_recent(*at));

        // `end` is the end of the outage, if it is known, and `met` has its publishers.
        let (end, met) = match event {
            None => return,
            // This node has found no seed until just now.
            Some(Event::Joined(member) | Event::Updated(member)) if alone_at.is_some() => {
                (alone_at, vec![member])
            }
            // The member has run for a while without this node knowing it.
            Some(Event::Joined(member)) if !is_recent(start_of(&member)) => {
                (Some(start_of(&member)), vec![member])
            }
            // The lost events may have reported any member.
            Some(Event::Lost(_)) => {
                (None, review(mesh).map_or(vec![], |view| view.members().to_vec()))
            }
            _ => continue,
        };

        for member in met.into_iter().filter(announces::<Messages>) {
            mesh.with(|state, effects| state.feeds.sink.report_outage(member.id, end, effects));
        }
    }
}

/// Applies the present view to the table, and returns it unless this node has left or ended.
pub(super) fn review(mesh: &Mesh<Messages>) -> Option<Members> {
    let node = mesh.node.upgrade()?;
    // The view is read under the lock, so that it is no older than the last one.
    mesh.with(|state, effects| {
        if state.is_closed {
            return None;
        }

        let view = node.members();
        state.feeds.sink.review(&view, node.now(), effects);
        Some(view)
    })
}

/// Finds out which unheard leavers have ended. Waits for a leave that has only just begun.
pub(super) async fn check_leavers(mesh: &Mesh<Messages>) {
    let is_new = |gone: &GoneMember| gone.age(mesh.runtime.now()) < SHORT_LEAVE;
    for count in 1.. {
        match ask(mesh, |member| member.state == State::Left).await {
            // The member that was asked may not know, so the next question follows at once.
            _ if count < QUESTIONS => {}
            // A leave that has just begun may be over in a moment.
            Some(view) if view.gone().iter().any(is_new) => {
                mesh.runtime.sleep(SHORT_LEAVE / 10).await;
            }
            _ => return,
        }
    }
}

/// Asks a random member whether the absent publishers that match `is_wanted` have ended. Returns
/// the view if there was such a publisher, and an answer.
async fn ask(mesh: &Mesh<Messages>, is_wanted: impl Fn(&Member) -> bool) -> Option<Members> {
    let view = review(mesh)?;
    let (absent, asked) = mesh.with(|state, _| {
        let sink = &state.feeds.sink;
        let absent = sink.absent.members().filter(|member| is_wanted(member)).map(Run::of);
        let absent = Vec::from_iter(absent.filter(|run| !sink.hears(*run)));
        if absent.is_empty() {
            return None;
        }

        let heard = view.members().iter().map(Run::of).filter(|run| sink.hears(*run));
        let asked = heard.min_by_key(|_| mesh.runtime.rng().next_u64())?;
        Some((absent, asked))
    })?;

    let ended = mesh.client(asked)?.timeout(INTERVAL).call(&WhichEnded(absent)).await.ok()?;
    for run in ended.into_owned().ok()? {
        mesh.with(|state, _| state.feeds.sink.absent.handle_ended(run, mesh.runtime.now().mono));
    }
    review(mesh)
}

impl Handler<WhichEnded> for Server<Messages> {
    async fn handle(&self, _: &Context, asked: View<WhichEnded>) -> Result<Vec<Run>, Status> {
        let WhichEnded(mut runs) = asked.into_owned()?;
        self.0.with(|state, _| runs.retain(|run| state.feeds.sink.absent.has_ended(*run)));
        Ok(runs)
    }
}
