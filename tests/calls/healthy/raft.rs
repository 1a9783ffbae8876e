//! The bursts of a Raft group: writes, and snapshots for new learners.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use chinwag::server::Role;
use chinwag_openraft::{RedbLog, Replicated, Settings, StateMachine};
use chinwag_sim::secs;
use chinwag_tests::wait::until;
use futures_util::future::join_all;

use super::Run;
use super::sink::Sink;
use crate::FAR;

/// A state that has only a length. Clones share it.
#[derive(Clone, Default)]
struct Filler(Arc<AtomicUsize>);

impl StateMachine for Filler {
    const NAME: &'static str = "filler";
    /// The new length of the state, and padding.
    type Command = (usize, String);
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = String;

    fn apply(&mut self, (len, _): (usize, String)) {
        self.0.store(len, SeqCst);
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> String {
        "x".repeat(self.0.load(SeqCst))
    }

    fn restore(&mut self, snapshot: String) {
        self.0.store(snapshot.len(), SeqCst);
    }
}

impl Run {
    async fn start_replica(
        &self,
        host: usize,
        voters: &[u64],
        state: Filler,
        settings: Settings,
    ) -> Replicated<Filler> {
        let node = &self.nodes[host];
        let log = RedbLog::open_simulated(&self.world.disk_of(node), "raft").expect("it opens");
        let started = Replicated::start_with(node, voters.to_vec(), log, state, settings);
        started.await.expect("it starts").timeout(FAR)
    }

    pub(super) async fn writes(&self) {
        let start =
            |host| self.start_replica(host, &[1, 2, 3], Filler::default(), Settings::default());
        let replicas = join_all((0..3).map(start)).await;
        let leader = replicas[0].report().await.expect("a leader").leader;
        let host = usize::try_from(leader - 1).expect("there are three");
        replicas[host].write((0, String::new())).await.expect("the group has formed");

        let plan = self.plan;
        let caller = |sink: Sink| {
            let handle = replicas[host].clone();
            async move {
                for _ in 0..plan.rounds() {
                    handle.write((0, "x".repeat(plan.len))).await?;
                    sink.take(crate::worker::zeros(plan.len).0);
                }
                Ok(())
            }
        };
        self.bursts(&self.nodes[host], caller).await;
    }

    /// Starts the other nodes as learners of node 1, one for each burst. A burst lasts from the
    /// start of the snapshot's call until the learner has the state.
    pub(super) async fn snapshots(&self) {
        let len = self.plan.count() * self.plan.len;
        let settings = Settings::default().snapshot_every(4);
        let voter = self.start_replica(0, &[1], Filler::default(), settings).await;
        // The log keeps as many bytes as the snapshot has, so it must grow by more.
        for padding_len in [len / 3; 4].into_iter().chain([0; 8]) {
            voter.write((len, "x".repeat(padding_len))).await.expect("written");
        }
        self.world.run_for(secs(2)).await;

        for (burst, host) in (0..self.plan.bursts).zip([1, 2]) {
            self.world.run_for(self.plan.gap).await;
            let state = Filler::default();
            let learner = Settings::default().learner(true);
            let _learner = self.start_replica(host, &[1], state.clone(), learner).await;

            let deadline = self.world.now() + secs(10) + 10 * self.plan.ideal();
            let step = self.plan.ideal() / 100;
            let has_begun = async || {
                let stats = self.nodes[host].stats();
                stats
                    .method(Role::Inbound, "filler", "install snapshot")
                    .is_some_and(|method| method.calls > 0)
            };
            until(&self.world, deadline, step, "the snapshot is sent", has_begun).await;

            let began = self.world.now();
            let has_state = async || state.0.load(SeqCst) == len;
            until(&self.world, deadline, step, "the learner has the state", has_state).await;
            self.assert_in_time(burst, self.world.now() - began);
        }
    }
}
