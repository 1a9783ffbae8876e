//! Members that lack a method (`docs/protocol.md` §5.5.8).

use chinwag::server::Role;

use super::*;

/// Starts `count` nodes, of which the last three have the worker.
async fn three_of(world: &World, count: usize) -> (Vec<Node>, Worker) {
    let nodes = bare(world, count).await;
    let worker = Worker::new(world);
    for node in &nodes[count - 3..] {
        node.add_service(worker.clone()).expect("added");
    }
    (nodes, worker)
}

async fn upload(client: &Balanced<Worker>) -> Result<(), Status> {
    client.open(&Upload(waiting(0))).await?.reply().await.map(drop)
}

#[test]
#[ignore = "slow"]
fn no_call_fails_or_is_repeated_if_three_members_have_the_service() {
    for count in [20, 60] {
        check(0..1, move |world| async move {
            let (nodes, worker) = three_of(&world, count).await;
            let client = nodes[0].balanced();
            let plain = async |_| server(&client).await;
            let keyed = async |key: u64| server(&client.by_key(key.to_le_bytes())).await;
            assert_all_ok(paced(&world, 200, plain).await);
            assert_all_ok(paced(&world, 200, keyed).await);

            let retries = nodes[0].stats().retries;
            let served = paced(&world, 300, plain).await;
            assert_all_ok(paced(&world, 300, keyed).await);
            assert_eq!(nodes[0].stats().retries - retries, 0, "of {count}");
            let before = shares(served.into_iter().map(|result| result.expect("answered")));
            assert!(before.values().all(|count| (80..=120).contains(count)), "{before:?}");

            let added = &nodes[5];
            added.add_service(worker).expect("added");
            assert_all_ok(paced(&world, 200, plain).await);
            let fifth_second = shares(paced(&world, 50, plain).await.into_iter().flatten());
            assert!(fifth_second[&added.id()] > 50 / 4 / 2, "{fifth_second:?}");
            let id = added.id();
            let last = count as u64 - 3;
            let servers = nodes[0].group(move |member| member.id == id || member.id.get() > last);
            for key in 0..40u64 {
                let owner = servers.owners(key.to_le_bytes(), 1).expect("one")[0];
                assert_eq!(keyed(key).await, Ok(owner));
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn calls_that_cannot_be_repeated_never_ask_again_and_still_find_a_new_server() {
    for is_upload in [false, true] {
        check(0..1, move |world| async move {
            let (nodes, worker) = three_of(&world, 6).await;
            let client = nodes[0].balanced();
            let call = async |_| match is_upload {
                true => upload(&client).await,
                false => server(&client.clone().attempts(1)).await.map(drop),
            };
            let failures = paced(&world, 400, call).await.into_iter().filter(Result::is_err);
            // Each member without the service gets one call, but only the check of an upload.
            assert_eq!(failures.count(), if is_upload { 0 } else { 2 });

            nodes[1].add_service(worker).expect("added");
            assert_all_ok(paced(&world, 250, call).await);
            let method = if is_upload { "upload" } else { "put" };
            let stats = nodes[1].stats();
            let inbound = stats.method(Role::Inbound, "worker", method).expect("offered");
            assert!(inbound.calls > 10 && inbound.errors.is_empty(), "{inbound:?}");
        });
    }
}

#[test]
fn a_call_shows_the_other_methods_who_lacks_the_service() {
    check(0..1, |world| async move {
        let (nodes, _) = three_of(&world, 6).await;
        let client = nodes[0].balanced();
        assert_all_ok(paced(&world, 10, async |_| server(&client).await).await);
        world.run_for(secs(60)).await;
        assert_all_ok(paced(&world, 10, async |_| upload(&client).await).await);
    });
}

/// A guest measures no round trips, and must not take this member's delay for one.
#[test]
fn a_slow_refusal_does_not_end_the_search() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let guest = guest(&world, 0, &nodes[0]).await;
        let is_second = |key: &[u8; 1]| guest.owners(key, 1).expect("one")[0].get() == 2;
        let key = (0..).map(|key| [key]).find(is_second).expect("a key");
        nodes[0].add_service(Worker::new(&world)).expect("added");
        call(guest.client(2), Plan::default()).await.expect_err("it connects, and is refused");

        world.now_goes_wrong().lasting(secs(3)).pause(1);
        world.run_for(millis(1)).await;
        assert_eq!(server(&guest.balanced().by_key(key)).await, Ok(nodes[0].id()));
    });
}

/// An earlier version of [`Worker`], which lacks the method `put`.
struct OldWorker;

#[service(name = "worker")]
impl OldWorker {
    #[method(name = "poll")]
    async fn poll(&self) {}
}

#[test]
#[ignore = "slow"]
fn a_member_that_lacks_one_method_keeps_the_calls_of_the_others() {
    check(0..1, |world| async move {
        let (nodes, worker) = three_of(&world, 5).await;
        worker.gate.close();
        nodes[1].add_service(OldWorker).expect("added");
        let client = nodes[0].balanced();
        let both = async |_| {
            WorkerClient(client.clone()).poll().await?;
            server(&client).await
        };
        assert_all_ok(paced(&world, 200, both).await);
        let stats = nodes[1].stats();
        assert_eq!(stats.method(Role::Inbound, "worker", "poll").expect("offered").calls, 50);
        assert_eq!(nodes[0].stats().retries, 1);

        nodes[1].remove_service::<OldWorker>();
        nodes[1].add_service(worker).expect("added");
        assert!(paced(&world, 250, both).await.contains(&Ok(nodes[1].id())));
    });
}

#[test]
fn a_member_that_lacked_the_service_is_called_at_once_if_no_other_has_it() {
    check(0..2, |world| async move {
        let nodes = bare(&world, 5).await;
        let client = nodes[0].balanced();
        for client in [client.by_key("key"), client] {
            assert_eq!(server(&client).await.expect_err("none has it").code, Code::UnknownService);
            for node in &nodes[1..] {
                node.add_service(Worker::new(&world)).expect("added");
                assert_eq!(server(&client).await, Ok(node.id()));
                node.remove_service::<Worker>();
            }
        }
    });
}

#[test]
fn a_restarted_member_is_not_taken_to_lack_the_service() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 3).await;
        let is_third = |key: &[u8; 1]| nodes[0].owners(key, 1).expect("one")[0].get() == 3;
        let key = (0..).map(|key| [key]).find(is_third).expect("a key");
        let client = nodes[0].balanced().by_key(key);
        nodes[2].remove_service::<Worker>();
        assert_ne!(server(&client).await.expect("answered").get(), 3);

        leave_and_shut_down(&nodes[2]).await;
        world.restart(2).await;
        nodes[0].wait_for(|view| view.live() == 3, secs(2)).await.expect("it is back");
        assert_eq!(server(&client).await.expect("answered").get(), 3);
    });
}

#[test]
fn members_without_the_service_are_no_reason_to_eject_the_others() {
    struct Broken;

    #[service(name = "broken")]
    impl Broken {
        #[method(name = "fail")]
        async fn fail(&self) -> Result<(), Status> {
            Err(Status::new(Code::Internal, "it is broken"))
        }
    }

    check(0..1, |world| async move {
        let nodes = bare(&world, 5).await;
        for node in &nodes[3..] {
            node.add_service(Broken).expect("added");
        }
        let client = BrokenClient(nodes[0].balanced());
        let codes = paced(&world, 200, async |_| client.fail().await.err().map(|of| of.code)).await;
        assert!(codes.iter().all(|code| *code == Some(Code::Internal)));
        assert_eq!(nodes[0].stats().ejections, 0);
    });
}
