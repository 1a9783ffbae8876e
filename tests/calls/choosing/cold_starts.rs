//! Calls reach a member as soon as it can serve them, although it has refused their node before.

use super::late_servers::{Jobs, Style, serve, start};
use super::*;

#[test]
fn a_call_finds_a_far_server_before_its_notice_arrives() {
    check(0..2, |world| async move {
        let (caller, members) = start(&world, 6, millis(120)).await;
        for member in &members {
            Style::Call.run(caller.balanced(), 0).await.expect_err("none has the service");
            member.add_service(Jobs).expect("added");

            // These calls begin while the notice is still on its way.
            let results = join_all((0..6).map(|_| Style::Call.run(caller.balanced(), 0))).await;
            assert_all_ok(results);
            member.remove_service::<Jobs>();
        }
    });
}

/// [`Jobs`] on a member that must first fill its cache.
struct CachedJobs;

#[service(name = "jobs", handlers_max = 2, needs = ["cache"])]
impl CachedJobs {
    #[method(name = "run")]
    async fn run(&self, cx: &Context, time_ms: u64) {
        cx.runtime().sleep(millis(time_ms)).await;
    }
}

/// Makes 200 jobs of 200 ms at once. One worker can finish 50 of them in time.
async fn assert_burst_succeeds(client: &Balanced<Jobs>) {
    assert_all_ok(join_all((0..200).map(|_| Style::Call.run(client.clone(), 200))).await);
}

#[test]
fn a_burst_reaches_the_workers_that_were_starting_a_moment_ago() {
    check(0..1, |world| async move {
        let (caller, workers) = start(&world, 10, millis(1)).await;
        let caches = Vec::from_iter(workers.iter().map(|worker| worker.condition("cache")));
        for worker in &workers {
            worker.add_service(CachedJobs).expect("added");
        }

        let client = caller.balanced();
        Style::Call.run(client.clone(), 0).await.expect_err("all are starting");
        caches[0].set_ready();
        Style::Call.run(client.clone(), 0).await.expect("one has started");

        caches.iter().for_each(chinwag::monitoring::Condition::set_ready);
        assert_burst_succeeds(&client).await;
    });
}

#[test]
#[ignore = "slow"]
fn an_idle_guests_burst_reaches_the_workers_that_have_come_up_meanwhile() {
    check(0..1, |world| async move {
        let (seed, workers) = start(&world, 10, millis(1)).await;
        let guest = guest(&world, 0, &seed).await;
        let client = guest.balanced();
        Style::Call.run(client.clone(), 0).await.expect_err("no worker is up");
        serve(&workers[..1]);
        Style::Call.run(client.clone(), 0).await.expect("one worker is up");

        world.run_for(chinwag::limits::IDLE_MAX * 3 / 2).await;
        assert_eq!(guest.stats().connections, 10, "to its seed, and to those that owe a notice");
        serve(&workers[1..]);
        world.run_for(millis(100)).await;
        assert_burst_succeeds(&client).await;
    });
}
