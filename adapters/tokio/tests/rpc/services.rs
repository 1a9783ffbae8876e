//! Several services and messages on one node. These are the cases of datacake-rpc's tests that the
//! conformance suite does not cover.

use chinwag_conformance::probe::{PATIENCE, sees};
use chinwag_tokio::chinwag::Node;
use chinwag_tokio::messages::{Layouts, Message};
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::server::{Handler, Methods};
use chinwag_tokio::{Client, Code, Context, Service, Status, View};

use crate::common::{on_threads, start};

/// Three messages with one layout, which only their names tell apart.
macro_rules! messages {
    ($($message:ident $name:literal)*) => {$(
        #[derive(rkyv::Archive, rkyv::Serialize)]
        struct $message(u64);

        impl Message for $message {
            type Reply = String;
            const NAME: &'static str = $name;
            const LAYOUTS: Layouts = Layouts::NONE;
        }

        impl Handler<$message> for Adder {
            async fn handle(&self, _: &Context, message: View<$message>) -> Result<String, Status> {
                Ok(format!("adder {} {}", $name, message.0))
            }
        }
    )*};
}

messages! { Add "add" Increment "increment" Sum "sum" }

struct Adder;

impl Service for Adder {
    const NAME: &'static str = "adder";
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Add>().add::<Increment>().add::<Sum>();
    }
}

/// Another service with a method of the same name and message.
struct Namesake;

impl Service for Namesake {
    const NAME: &'static str = "namesake";
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Add>();
    }
}

impl Handler<Add> for Namesake {
    async fn handle(&self, _: &Context, message: View<Add>) -> Result<String, Status> {
        Ok(format!("namesake add {}", message.0))
    }
}

async fn nodes() -> (Node, Node) {
    let one = start(1, &[], rpc::Config::default()).await;
    let two = start(2, &[&one], rpc::Config::default()).await;
    two.add_service(Adder).expect("added");
    two.add_service(Namesake).expect("added");
    sees(&one, 1).await;
    (one, two)
}

async fn ask<S: Handler<M>, M: Message<Reply = String>>(
    client: &Client<S>,
    message: M,
) -> Result<String, Code> {
    match client.call(&message).await {
        Ok(text) => Ok(text.as_str().to_owned()),
        Err(status) => Err(status.code),
    }
}

/// Concurrent calls to all methods of all services each get their own answer.
#[test]
fn every_message_of_every_service_has_its_own_handler() {
    on_threads(async {
        let (one, _two) = nodes().await;
        let adder = one.client::<Adder>(2).timeout(PATIENCE);
        let namesake = one.client::<Namesake>(2).timeout(PATIENCE);
        let rounds = (0..200_u64).map(|number| {
            let (adder, namesake) = (adder.clone(), namesake.clone());
            tokio::spawn(async move {
                let answers = tokio::join!(
                    ask(&adder, Add(number)),
                    ask(&adder, Increment(number)),
                    ask(&namesake, Add(number)),
                    ask(&adder, Sum(number))
                );
                let expected = |what: &str| Ok(format!("{what} {number}"));
                let expected = (
                    expected("adder add"),
                    expected("adder increment"),
                    expected("namesake add"),
                    expected("adder sum"),
                );
                assert_eq!(answers, expected);
            })
        });
        for round in rounds.collect::<Vec<_>>() {
            round.await.expect("no panic");
        }
    });
}

/// The other services keep working, and the removed one can be added again.
#[test]
fn removing_a_service_removes_that_service() {
    on_threads(async {
        let (one, two) = nodes().await;
        let adder = one.client::<Adder>(2).timeout(PATIENCE);
        let namesake = one.client::<Namesake>(2).timeout(PATIENCE);
        for _ in 0..3 {
            assert_eq!(ask(&adder, Add(1)).await, Ok("adder add 1".into()));
            assert!(two.remove_service::<Adder>());
            assert_eq!(ask(&adder, Add(1)).await, Err(Code::UnknownService));
            assert_eq!(ask(&namesake, Add(1)).await, Ok("namesake add 1".into()));
            two.add_service(Adder).expect("added again");
        }
        assert!(two.remove_service::<Namesake>());
        assert_eq!(ask(&namesake, Add(1)).await, Err(Code::UnknownService));
        assert_eq!(ask(&adder, Sum(1)).await, Ok("adder sum 1".into()));
    });
}

/// Nodes whose runtime is dropped before them, and a node that is aborted.
mod endings {
    use std::sync::Arc;
    use std::time::Duration;

    use chinwag_conformance::probe::{Echo, Hang, PATIENCE, Probe, sees};
    use chinwag_tokio::cluster::Cause;
    use chinwag_tokio::error::{AddServiceError, LeaveError, WaitError};
    use chinwag_tokio::node_runtime::JoinError;
    use chinwag_tokio::protocol::rpc;
    use chinwag_tokio::{Config, Event, Guest, Status, Tokio};
    use tokio::runtime::{Builder, Handle, Runtime};

    use crate::common::{in_time, start, start_on};
    use crate::late::Late;

    fn runtime(threads: usize) -> Runtime {
        let runtime = match threads {
            0 => Builder::new_current_thread().enable_all().build(),
            _ => Builder::new_multi_thread().worker_threads(threads).enable_all().build(),
        };
        runtime.expect("a runtime")
    }

    #[track_caller]
    fn blames_the_runtime<T>(result: Result<T, Status>) {
        let status = result.err().expect("it fails");
        assert!(status.to_string().contains("its runtime has ended"), "{status}");
    }

    #[test]
    fn every_operation_ends_once_the_runtime_has() {
        let _watchdog = chinwag_conformance::Watchdog::start();
        for threads in [0, 2] {
            let (first, probe) = (runtime(threads), Probe::default());
            let (one, two, guest) = first.block_on(async {
                let one = start(1, &[], rpc::Config::default()).await;
                let two = start(2, &[&one], rpc::Config::default()).await;
                one.add_service(probe.clone()).expect("added");
                sees(&one, 1).await;
                let guest = Guest::builder([one.local_addr().to_string()]).cluster("test");
                (one, two, guest.connect().await.expect("connected"))
            });
            let (mut watch, mut guests) = (one.watch(), guest.watch());
            let task = one.runtime().spawn(std::future::pending::<()>());
            drop(first);
            assert_eq!(Arc::strong_count(&probe.begun), 1, "the service is dropped");
            runtime(0).block_on(in_time(async {
                while watch.next().await.is_some() || guests.next().await.is_some() {}
                assert_eq!(task.await, Err(JoinError::NodeEnded));
                assert_eq!(one.wait_for(|_| false, PATIENCE).await.err(), Some(WaitError::Closed));
                let waited = guest.wait_for(|_| false, PATIENCE).await;
                assert_eq!(waited.err(), Some(WaitError::Closed));
                assert_eq!(one.leave().await, Err(LeaveError::RuntimeEnded));
                assert_eq!(one.add_service(Probe::default()), Err(AddServiceError::Closed));
                let echo = Echo { text: "anybody?".into() };
                for peer in [1, 2] {
                    blames_the_runtime(one.client::<Probe>(peer).call(&echo).await);
                    blames_the_runtime(one.client::<Probe>(peer).one_way(&Hang));
                }
                blames_the_runtime(one.balanced::<Probe>().call(&echo).await);
                blames_the_runtime(guest.client::<Probe>(1).call(&echo).await);
                assert!(one.set_advertised(two.local_addr()).await.is_err());
                one.sleep(100 * PATIENCE).await;
                one.shutdown().await;
                guest.shutdown().await;
            }));
        }
    }

    #[test]
    #[cfg_attr(not(unix), ignore = "Windows takes 2 s to refuse a connection")]
    fn an_aborted_node_is_found_dead_by_its_refusals() {
        abort_right_after_the_join(Duration::ZERO);
    }

    /// §4.15.1: a node chooses the members that it watches for crashes as soon as it has joined,
    /// without waiting for a timer.
    #[test]
    #[cfg_attr(not(unix), ignore = "Windows takes 2 s to refuse a connection")]
    fn late_timers_do_not_hide_an_abort_right_after_the_join() {
        abort_right_after_the_join(Duration::from_millis(50));
    }

    fn abort_right_after_the_join(timers_late_by: Duration) {
        runtime(0).block_on(in_time(async {
            let mut nodes = Vec::new();
            for id in 1..=3 {
                let runtime = Arc::new(Late(Tokio::new(Handle::current()), timers_late_by));
                // A node discards its evidence of a crash if its timer is late by more than
                // `probe_timeout_max`. A busy host must not cause that.
                let config = Config {
                    probe_interval: Duration::from_secs(5),
                    probe_timeout_max: Duration::from_secs(2),
                    ..Config::lan()
                };
                let seeds = Vec::from_iter(&nodes);
                nodes.push(start_on(runtime, config, id, &seeds, rpc::Config::default()).await);
            }
            nodes[2].add_service(Probe::default()).expect("added");
            let echo = Echo { text: "hello".into() };
            for node in &nodes {
                sees(node, 2).await;
                node.client::<Probe>(3).call(&echo).await.expect("answered");
            }
            // An observer accuses only a member that it has had a datagram from (§4.15.2).
            for node in &nodes[..2] {
                let mut watch = node.watch();
                nodes[2].send(node.id(), b"here").expect("sent");
                while !matches!(watch.next().await.expect("it runs"), Event::Message { .. }) {}
            }
            let mut watch = nodes[0].watch();
            nodes[2].abort();
            let status = nodes[2].client::<Probe>(1).call(&echo).await.expect_err("it fails");
            assert!(status.to_string().contains("aborted"), "{status}");
            loop {
                if let Event::Died(member) = watch.next().await.expect("node 1 runs") {
                    assert_eq!(
                        member.death.as_ref().map(|death| death.cause),
                        Some(Cause::Refused)
                    );
                    break;
                }
            }
        }));
    }
}
