//! A rollout, a mass leave and an outage, with each way to hold a balanced client.
//!
//! With `--nocapture`, each run prints its failures, its retries and its requests.

use super::*;

#[derive(Clone, Copy, Debug)]
enum Style {
    Kept,
    Fresh,
    KeptByKey,
    FreshByKey,
}

/// The node that makes the calls. It stays, and has the service only if the story adds it.
struct Caller {
    node: Node,
    kept: Balanced<Worker>,
    style: Style,
}

impl Caller {
    /// Makes 50 calls a second, and returns the failures.
    async fn load(&self, world: &World, story: &str, seconds: u64) -> Vec<Status> {
        let call = async |number: u64| {
            let key = number.to_le_bytes();
            let client = match self.style {
                Style::Kept => self.kept.clone(),
                Style::Fresh => self.node.balanced(),
                Style::KeptByKey => self.kept.by_key(key),
                Style::FreshByKey => self.node.balanced().by_key(key),
            };
            server(&client).await
        };
        let results = paced(world, 50 * seconds, call).await;
        let failures = Vec::from_iter(results.into_iter().filter_map(Result::err));

        let stats = self.node.stats();
        println!(
            "{story}, {:?}: {} of {} failed, {} retries, {} requests",
            self.style,
            failures.len(),
            50 * seconds,
            stats.retries,
            stats.calls_out
        );
        failures
    }
}

/// Runs `story` with each style, on `count` nodes of which all but the caller have the service.
fn with_each_style<F: Future<Output = ()> + 'static>(
    count: usize,
    story: fn(World, Caller, Vec<Node>) -> F,
) {
    for style in [Style::Kept, Style::Fresh, Style::KeptByKey, Style::FreshByKey] {
        check(seeds!(quick: 1, whole: 2), move |world| async move {
            let mut servers = world.cluster(count, |_: &Node| Ok::<(), String>(())).await;
            let node = servers.remove(0);
            for server in &servers {
                server.add_service(Worker::new(&world)).expect("added");
            }
            story(world, Caller { kept: node.balanced(), node, style }, servers).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn no_call_fails_in_a_rollout_with_set_ups_of_three_seconds() {
    with_each_style(4, |world, caller, servers| async move {
        let rollout = async {
            let mut restarted = Vec::new();
            for (host, server) in (1..).zip(servers) {
                world.run_for(millis(500)).await;
                leave_and_shut_down(&server).await;
                let server = world.restart(host).await;
                world.run_for(secs(3)).await;
                server.add_service(Worker::new(&world)).expect("added");
                restarted.push(server);
            }
            restarted
        };
        assert_eq!(join(caller.load(&world, "rollout", 15), rollout).await.0, []);
    });
}

#[test]
#[ignore = "slow"]
fn no_call_fails_when_nine_of_twelve_servers_leave() {
    with_each_style(13, |world, caller, servers| async move {
        let leave = async {
            world.run_for(secs(1)).await;
            join_all(servers[..9].iter().map(leave_and_shut_down)).await;
        };
        assert_eq!(join(caller.load(&world, "mass leave", 4), leave).await.0, []);
    });
}

#[test]
#[ignore = "slow"]
fn calls_fail_only_while_no_member_has_the_service() {
    with_each_style(6, |world, caller, servers| async move {
        let outage = async {
            world.run_for(millis(1_010)).await;
            servers.iter().for_each(|server| _ = server.remove_service::<Worker>());
            world.run_for(secs(2)).await;
            servers[0].add_service(Worker::new(&world)).expect("added");
        };
        let failures = join(caller.load(&world, "outage", 6), outage).await.0;
        assert!((98..=102).contains(&failures.len()), "{}", failures.len());
        assert!(failures.iter().all(|status| status.code == Code::UnknownService));
    });
}

#[test]
#[ignore = "slow"]
fn an_outage_of_all_servers_does_not_multiply_the_requests() {
    with_each_style(6, |world, caller, servers| async move {
        for host in 1..=5 {
            world.at(world.now() + secs(1)).kill(host);
        }
        drop(servers);
        let failures = caller.load(&world, "all killed", 4).await;
        assert!(failures.len() >= 145, "{}", failures.len());
        assert!(caller.node.stats().calls_out <= 3 * 200);
    });
}
