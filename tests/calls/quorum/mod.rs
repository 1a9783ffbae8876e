//! The quorum write and the authenticating interceptor of the rustdoc, and failed fan-outs.

mod failures;
mod headers;
mod rest;
mod tokens;
mod write;

use std::cell::Cell;
use std::sync::Arc;

use chinwag::server::Role;
use chinwag::{Context, View, service};
use chinwag_tests::seeds;

use self::tokens::{Account, AccountClient, Authenticate, SendToken};
use self::write::{Put, Replica, write};
use super::*;

const FAN_OUT: &str = include_str!("../../../driver/src/call/fan_out.rs");
const INTERCEPTOR: &str = include_str!("../../../driver/src/stats/interceptor.rs");

#[test]
fn the_rustdoc_shows_the_tested_code() {
    for (source, file) in
        [(FAN_OUT, include_str!("write.rs")), (INTERCEPTOR, include_str!("tokens.rs"))]
    {
        let file = file.replace('\r', "").replace("pub(crate) ", "");
        let (heading, code) = file.split_once("\n\n").expect("it has a heading");
        let docs = source.replace('\r', "").replace("\n///\n", "\n/// \n").replace("\n/// ", "\n");
        assert!(docs.contains(code), "{heading}");
    }
}

fn with_tokens(builder: Builder<OnRuntime>) -> Builder<OnRuntime> {
    let users = Authenticate(|token| (token == b"7f3a").then_some("ada"));
    builder.interceptor(Role::Outbound, SendToken("7f3a")).interceptor(Role::Inbound, users)
}

/// Starts three nodes that check tokens, and have the services of `boot`.
async fn three<E: std::fmt::Display>(
    world: &World,
    boot: impl Fn(&Node) -> Result<(), E> + Send + Sync + 'static,
) -> Vec<Node> {
    world.cluster_with(3, Config::lan(), |builder, _| with_tokens(builder), boot).await
}

#[test]
fn a_handler_reads_the_interceptors_user_and_not_the_callers() {
    check(0..1, |world| async move {
        let nodes = three(&world, |node| node.add_service(Account)).await;
        for peer in [1, 2] {
            let client = nodes[0].client(peer).header("user", b"root").expect("it fits");
            let user = AccountClient(client).user().await.expect("the token is known");
            assert_eq!(*user, *"ada", "at node {peer}");
        }
    });
}

#[test]
fn a_guest_needs_a_known_token() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        let nodes = three(&world, |node| node.add_service(Account)).await;
        let connect = async |token| {
            let guest = Guest::builder_at([nodes[0].advertised_addr()]);
            guest.interceptor(SendToken(token)).connect_on(world.runtime(3)).await
        };

        let refused = connect("guess").await.expect_err("the token is unknown");
        assert!(refused.to_string().contains("the token is missing or unknown"), "{refused}");

        let guest = connect("7f3a").await.expect("the token is known");
        assert_eq!(*AccountClient(guest.balanced()).user().await.expect("answered"), *"ada");
    });
}

/// A replica whose disk takes `delay` for each write.
struct SlowReplica {
    replica: Arc<Replica>,
    delay: Duration,
}

#[service(name = "replica")]
impl SlowReplica {
    async fn put(&self, cx: &Context, put: View<Put>) {
        cx.runtime().sleep(self.delay).await;
        self.replica.put(put).await;
    }
}

fn keys_of(replica: &Replica) -> usize {
    replica.0.lock().expect("no handler panics").len()
}

#[test]
fn the_slowest_member_gets_every_write() {
    check(0..1, |world| async move {
        let nodes = three(&world, |_| Ok::<_, Status>(())).await;
        let replicas: [Arc<Replica>; 3] = Default::default();
        for (at, delay) in [millis(5), millis(5), millis(8)].into_iter().enumerate() {
            let replica = replicas[at].clone();
            nodes[at].add_service(SlowReplica { replica, delay }).expect("added");
        }

        for key in 0..100 {
            write(&nodes[0], key, 7).await.expect("a majority answers");
        }
        world.run_for(millis(100)).await;
        assert_eq!(replicas.map(|replica| keys_of(&replica)), [100; 3]);
    });
}

#[test]
fn a_node_that_is_alone_confirms_no_write() {
    check(0..1, |world| async move {
        let nodes = three(&world, |node| node.add_service(Replica::default())).await;
        leave_and_shut_down(&nodes[1]).await;
        leave_and_shut_down(&nodes[2]).await;

        let status = write(&nodes[0], 1, 7).await.expect_err("one of three is no majority");
        assert!(status.message.contains("too few members: 1"), "{status}");
    });
}

/// Makes quorum writes for its callers.
struct Front;

#[service(name = "front")]
impl Front {
    #[method(name = "write")]
    async fn write(&self, cx: &Context, key: u64) -> Result<(), Status> {
        // Some handlers begin their write only after their node has announced its leave.
        cx.runtime().sleep(millis(key % 50)).await;
        write(&cx.node().expect("it runs"), key, 7).await
    }
}

/// Each new process joins a second before it adds its services.
#[test]
#[ignore = "slow"]
fn no_write_fails_during_a_rollout() {
    check(seeds!(quick: 1, whole: 4), |world| async move {
        world.spare_hosts(1);
        let nodes = three(&world, |node| {
            let own = node.clone();
            node.spawn(async move {
                own.sleep(secs(1)).await;
                own.add_service(Replica::default()).expect("added");
                own.add_service(Front).expect("added");
            });
            Ok::<_, Status>(())
        })
        .await;
        world.run_for(secs(2)).await;
        let guest = Guest::builder_at([nodes[0].advertised_addr()]).interceptor(SendToken("7f3a"));
        let guest = guest.connect_on(world.runtime(3)).await.expect("it is let in");
        let front = FrontClient(guest.balanced());

        let is_over = Cell::new(false);
        let roll_out = async {
            for (host, node) in (0..).zip(&nodes) {
                world.run_for(millis(500)).await;
                node.leave().await.expect("it leaves");
                world.shut_down(host).await;
                world.start(host).await;
                world.run_for(secs(2)).await;
            }
            is_over.set(true);
        };
        let writer = async |first: u64| {
            let mut results = Vec::new();
            let mut key = first;
            while !is_over.get() {
                results.push(front.write(key).await.map(drop));
                key += 7;
            }
            results
        };
        let results = join(roll_out, join_all((0..3).map(writer))).await.1.concat();
        assert!(results.len() > 500, "{}", results.len());
        assert_all_ok(results);
    });
}
