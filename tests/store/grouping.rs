//! Concurrent operations share a batch, but not their results (PROTOCOL.md §6.3.12).

use std::assert_matches;
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use chinwag::Consistency::{All, None as Local, Quorum};
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Node, Status, Timestamp};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{Document, ReadError, Storage, Version, WriteError};
use chinwag_tests::hooked::{Call, Hooked, Hooks};
use futures_lite::future::{poll_once, zip};
use futures_util::future::join_all;
use tracing::{Instrument as _, Span};
use tracing_subscriber::registry::{LookupSpan as _, Registry};

use crate::cluster::{Stores, id, quick};
use crate::deployment::{Deployment, Shape};

/// Returns the number of calls of a store method that have reached `host`.
fn calls(world: &World, host: u32, name: &str) -> u64 {
    let methods = world.node(host).expect("it runs").stats().methods;
    methods
        .iter()
        .filter(|it| it.service == "chinwag.store" && it.method == name)
        .map(|it| it.calls)
        .sum()
}

#[test]
fn concurrent_operations_share_calls_and_get_their_own_results() {
    check(0..2, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(2, 2)).await;
        let keyspaces = ["a", "b"].map(|name| deployment.store(0).keyspace(name).expect("a name"));
        let place = |at: usize| (&keyspaces[at % 2], at as u64 % 5);
        let puts = (0..30).map(|at| place(at).0.put(place(at).1, at.to_string(), All));
        let versions =
            Vec::from_iter(join_all(puts).await.into_iter().map(|it| it.expect("all").version));
        assert_eq!(BTreeSet::from_iter(&versions).len(), 30);
        let values = join_all((0..10).map(|at| place(at).0.get(place(at).1, All))).await;
        for (at, value) in values.into_iter().enumerate() {
            let last = (at..30).step_by(10).max_by_key(|at| versions[*at]).expect("three");
            assert_eq!(value.expect("all"), Some(last.to_string().into()));
        }
        assert_eq!(["replicate", "read"].map(|name| calls(&world, 1, name)), [3, 3]);
    });
}

/// Records the outermost span of each call that reads or writes keys.
#[derive(Clone, Default)]
struct RootSpans(Arc<Mutex<Vec<Option<&'static str>>>>);

impl Interceptor for RootSpans {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if matches!(call.method(), "replicate" | "read") {
            let root = Span::current().with_subscriber(|(id, subscriber)| {
                Some(subscriber.downcast_ref::<Registry>()?.span(id)?.scope().last()?.name())
            });
            self.0.lock().expect("not poisoned").push(root.flatten());
        }
        Ok(())
    }
}

#[test]
fn the_calls_of_a_group_belong_to_the_trace_of_a_caller() {
    check(0..1, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(2, 2)).await;
        let roots = RootSpans::default();
        world.node(0).expect("it runs").add_interceptor(Role::Outbound, roots.clone());
        let _subscriber = tracing::subscriber::set_default(Registry::default());
        let keyspace = deployment.keyspace(0);
        // The first operation runs alone, and the others as a group.
        let span = || tracing::info_span!(parent: None, "request");
        let puts = (0..4_u64).map(|key| keyspace.put(key, "x", All).instrument(span()));
        assert!(join_all(puts).await.iter().all(Result::is_ok));
        let gets = (0..4_u64).map(|key| keyspace.get(key, All).instrument(span()));
        assert!(join_all(gets).await.iter().all(Result::is_ok));
        assert_eq!(*roots.0.lock().expect("not poisoned"), [Some("request"); 4]);
    });
}

#[test]
fn a_read_joins_no_group_that_has_begun() {
    check(0..2, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(3, 3)).await;
        let quality = Quality { delay: millis(400), ..Quality::default() };
        world.now_goes_wrong().fault(Fault::Link { from: vec![1, 2], to: vec![0], quality });
        world.run_for(millis(1)).await;
        let reader = deployment.keyspace(0);
        let later = async {
            world.run_for(millis(150)).await;
            deployment.keyspace(1).put(1, "x", Quorum).await.expect("two are near");
            reader.get(1, Quorum).await.expect("all are there")
        };
        let (earlier, later) =
            zip(join_all([1; 3].map(|key| reader.get(key, Quorum))), later).await;
        assert!(earlier.iter().all(|it| matches!(it, Ok(None))), "{earlier:?}");
        assert_eq!(later, Some("x".into()));
    });
}

#[test]
fn a_grouped_read_has_exactly_its_timeout() {
    for (delay, succeeds) in [(900, true), (1_500, false)] {
        check(0..1, |world| async move {
            let shape = Shape { configure: |it| it.timeout(secs(1)), ..Shape::new(2, 2) };
            let keyspace = Deployment::start(&world, shape).await.keyspace(0);
            let quality = Quality { delay: millis(delay), ..Quality::default() };
            world.now_goes_wrong().fault(Fault::Link { from: vec![1], to: vec![0], quality });
            world.run_for(millis(1)).await;
            let begun = world.now();
            let read = join_all((0..4).map(|key| keyspace.get(key, All))).await;
            assert!(read.iter().all(|it| it.is_ok() == succeeds), "{read:?}");
            assert!(world.now() - begun < millis(1_020), "{:?}", world.now() - begun);
        });
    }
}

#[test]
fn only_the_superseded_write_of_a_group_says_so() {
    check(0..2, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(2, 2)).await;
        let quality = Quality { delay: millis(100), ..Quality::default() };
        world.now_goes_wrong().fault(Fault::Link { from: vec![0], to: vec![1], quality });
        world.run_for(millis(1)).await;
        let keyspace = deployment.keyspace(0);
        let overtake = async {
            world.run_for(millis(50)).await;
            deployment.keyspace(1).put(2, "newer", Local).await.expect("local");
        };
        let (written, ()) =
            zip(join_all((0..4).map(|key| keyspace.put(key, "x", All))), overtake).await;
        let held = keyspace.documents(0..4, All).await.expect("all are there");
        for (key, (written, held)) in written.into_iter().zip(held).enumerate() {
            let (written, held) = (written.expect("all are there"), held.expect("written"));
            assert_eq!(
                (written.superseded, written.version == held.version),
                ((key == 2).into(), key != 2)
            );
        }
    });
}

#[test]
fn an_exhausted_or_refused_write_fails_alone() {
    check(0..1, |world| async move {
        let deployment = Deployment::with_idle(&world, 2, 0, quick).await;
        let document = |key: u64, stamp| {
            let version = Version { stamp: Timestamp::from_raw(stamp), node: id(9) };
            (key.into(), Document { version, value: Some("x".into()) })
        };
        let documents =
            vec![document(2, Timestamp::MAX.get()), document(6, Timestamp::MAX.get() - 9)];
        deployment.disks.of(id(0)).merge("k", documents).await.expect("infallible");
        join_all([0, 1].map(|host| deployment.add(host))).await;
        deployment.ready(0..2).await;
        let keyspace = deployment.keyspace(0);
        let written = join_all((0..4).map(|key| keyspace.put(key, "y", All))).await;
        assert_matches!(
            written[..],
            [Ok(_), Ok(_), Err(WriteError::Exhausted), Ok(_)],
            "{written:?}"
        );
        let written = join_all((4..8).map(|key| keyspace.put(key, "y", All))).await;
        assert_matches!(
            written[..],
            [Ok(_), Ok(_), Err(WriteError::Replicas { .. }), Ok(_)],
            "{written:?}"
        );
        let read = join_all((4..8).map(|key| keyspace.get(key, All))).await;
        assert_matches!(read[..], [Ok(_), Ok(_), Err(ReadError::Replicas(_)), Ok(_)], "{read:?}");
    });
}

#[test]
fn an_unreadable_document_fails_only_its_reader() {
    check(0..1, |world| async move {
        let stores = Stores::start(&world, 2, |_: &Node| Hooked::<Damaged>::default(), quick).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        let read = join_all((0..4).map(|key| keyspace.get(key, All))).await;
        assert_matches!(read[..], [Ok(_), Ok(_), Err(ReadError::Storage(_)), Ok(_)], "{read:?}");
    });
}

#[test]
fn a_waiting_write_ends_with_its_caller_or_its_node() {
    for (stays, documents) in [(0, 0), (1, 1)] {
        check(0..1, |world| async move {
            // The writes wait for a second replica.
            let deployment =
                Deployment::with_idle(&world, 2, 0, |it| it.replicas_at_least(2)).await;
            let keyspace = deployment.add(0).await.keyspace("k").expect("a name");
            let begin = async || {
                let mut puts =
                    Vec::from_iter((0..4).map(|key| Box::pin(keyspace.put(key, "x", All))));
                assert!(poll_once(join_all(&mut puts)).await.is_none());
                // Drop the first put, which runs alone and not in the batch.
                puts.split_off(1)
            };
            let mut puts = begin().await;
            world.run_for(millis(10)).await;
            puts.truncate(stays);
            deployment.add(1).await;
            world.run_for(secs(3)).await;
            assert!(join_all(puts).await.iter().all(Result::is_ok));
            assert_eq!(keyspace.len().await.expect("it has a copy"), documents);

            let puts = begin().await;
            world.shut_down(0).await;
            assert!(join_all(puts).await.iter().all(Result::is_err));
        });
    }
}

/// The hooks of a storage that cannot read the key 2.
#[derive(Default)]
struct Damaged;

impl Hooks for Damaged {
    type Error = io::Error;
    type State = ();

    async fn before(&self, call: Call<'_>) -> io::Result<()> {
        match call {
            Call::Get(keys) if keys.contains(&2.into()) => Err(io::ErrorKind::InvalidData.into()),
            _ => Ok(()),
        }
    }
}
