//! The workers of `docs/service.md` finish their work when their node leaves.

mod audit;
mod events;

use std::cell::Cell;
use std::sync::{Arc, Mutex};

use chinwag::{Context, Node, Status, service};
use chinwag_sim::{check, millis, secs};
use chinwag_tests::life::{Error, lock};
use chinwag_tests::seeds;
use futures_util::future::{join, join_all};

use self::audit::{Audit, AuditClient, start_audit};
use self::events::log_events;
use crate::lifecycle::cluster::bare;

type Saved = Arc<Mutex<Vec<String>>>;

#[test]
fn the_guide_shows_the_tested_code() {
    let guide = include_str!("../../../../docs/service.md").replace('\r', "");
    let (_, code) = include_str!("events.rs").split_once("\n\n").expect("it has a heading");
    assert!(guide.contains(&code.replace("pub(crate) ", "")), "{code}");
    let link = "(../tests/membership/lifecycle/workers/audit.rs)";
    assert!(guide.contains(link), "it links to the other worker");
}

/// Starts the guide's worker on a disk that takes 300 ms for each batch.
fn audit_into(node: &Node, saved: &Saved) -> Result<Audit, Error> {
    let runtime = node.runtime();
    let saved = saved.clone();
    start_audit(node, move |batch| {
        let written = runtime.sleep(millis(300));
        let saved = saved.clone();
        async move {
            written.await;
            lock(&saved).extend(batch);
            Ok(())
        }
    })
}

/// Records a line after two seconds of other work.
struct Slow(Audit);

#[service(name = "slow")]
impl Slow {
    #[method(name = "work")]
    async fn work(&self, cx: &Context, number: u32) -> Result<(), Status> {
        cx.runtime().sleep(secs(2)).await;
        self.0.record(number.to_string()).await
    }
}

#[test]
fn the_worker_serves_the_open_calls_and_does_not_hold_the_leave() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let saved = Saved::default();
        let set_up = async { Ok(nodes[1].add_service(Slow(audit_into(&nodes[1], &saved)?))?) };
        let client = SlowClient(nodes[0].client(2));
        let calls = join_all((0..20).map(|number| client.work(number)));

        let began = world.now();
        let (ended, answers) = join(nodes[1].run(set_up, world.run_for(secs(1))), calls).await;
        ended.expect("it was stopped");
        assert!(answers.iter().all(Result::is_ok), "{answers:?}");
        assert_eq!(lock(&saved).len(), 20);
        assert_eq!((world.now() - began).as_secs(), 2);
    });
}

#[test]
#[ignore = "slow"]
fn a_rollout_under_load_fails_no_call_and_loses_no_line() {
    check(seeds!(quick: 1, whole: 3), |world| async move {
        let saved = Saved::default();
        let own = saved.clone();
        let boot = move |node: &Node| Ok::<_, Error>(node.add_service(audit_into(node, &own)?)?);
        let nodes = world.cluster(3, boot).await;
        let audit = AuditClient(nodes[0].balanced());

        let is_over = Cell::new(false);
        let roll_out = async {
            for (host, node) in (1..).zip(&nodes[1..]) {
                let began = world.now();
                node.run(async { Ok(()) }, world.run_for(secs(1))).await.expect("it was stopped");
                assert!(world.now() < began + secs(3), "the worker has held the leave");
                world.shut_down(host).await;
                world.start(host).await;
            }
            is_over.set(true);
        };
        let record = async {
            let mut lines = Vec::new();
            while !is_over.get() {
                let line = format!("{:06}", lines.len());
                audit.record(line.clone()).await.expect("a member takes it");
                lines.push(line);
                world.run_for(millis(1)).await;
            }
            lines
        };
        let lines = join(roll_out, record).await.1;

        for host in 0..3 {
            world.node(host).expect("it runs").leave().await.expect("it leaves");
        }
        lock(&saved).sort();
        assert!(lines.len() > 500, "{}", lines.len());
        assert_eq!(*lock(&saved), lines);
    });
}

#[test]
fn the_loop_over_a_watch_ends_with_the_leave() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        log_events(&nodes[0]);
        let stop = async { nodes[1].leave().await };

        let began = world.now();
        nodes[0].run(async { Ok(()) }, stop).await.expect("it was stopped");
        assert!(world.now() < began + secs(2));
    });
}
