//! CPU-bound handlers delay no other call of their connection. The handlers here block their
//! threads until other calls arrive, so the tests do not depend on timing.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use chinwag_conformance::probe::{PATIENCE, sees};
use chinwag_tokio::messages::Message;
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::server::Handler;
use chinwag_tokio::{Client, Code, Status, View, message, service};

use crate::common::{in_time, lock, start};

/// Blocks the handler's thread until this many handlers have begun.
#[message(name = "block")]
struct Block(u64);

/// A special count for [`Block`]. The handler blocks its thread for 20 ms instead of waiting for
/// other handlers.
const SLOW: u64 = u64::MAX;

/// Like [`Block`], but its handler is declared as long.
#[message(name = "long")]
struct Long(u64);

/// Counts as a handler that has begun, and does not block.
#[message(name = "pass")]
struct Pass;

#[derive(Clone, Default)]
struct Gate(Arc<(Mutex<u64>, Condvar)>);

impl Gate {
    fn add(&self) {
        *lock(&self.0.0) += 1;
        self.0.1.notify_all();
    }

    /// Blocks the thread.
    #[expect(clippy::disallowed_methods, reason = "a handler that computes for that long")]
    fn wait_for(&self, count: u64) -> Result<(), Status> {
        if count == SLOW {
            std::thread::sleep(Duration::from_millis(20));
            return Ok(());
        }
        let passed = lock(&self.0.0);
        let waited = self.0.1.wait_timeout_while(passed, PATIENCE / 2, |passed| *passed < count);
        match waited.expect("no panic").1.timed_out() {
            true => Err(Status::new(Code::AppError, "the others were held up")),
            false => Ok(()),
        }
    }
}

#[service(name = "gate")]
impl Gate {
    async fn block(&self, block: View<Block>) -> Result<(), Status> {
        self.add();
        self.wait_for(block.0.to_native())
    }

    #[method(long)]
    async fn long(&self, block: View<Long>) -> Result<(), Status> {
        self.add();
        self.wait_for(block.0.to_native())
    }

    async fn pass(&self, _: View<Pass>) {
        self.add();
    }
}

/// Runs a story with a client of a gate over one connection, on enough threads.
fn story<F: Future<Output = ()>>(of: impl FnOnce(Client<Gate>, Gate) -> F) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(6).enable_all().build();
    runtime.expect("a runtime").block_on(in_time(async {
        let one = start(1, &[], rpc::Config::default()).await;
        let two = start(2, &[&one], rpc::Config::default()).await;
        let gate = Gate::default();
        two.add_service(gate.clone()).expect("added");
        sees(&one, 1).await;
        of(one.client::<Gate>(2).timeout(PATIENCE), gate).await;
    }));
}

/// Makes three calls whose handlers block until all three and a later small call have begun.
async fn all_at_once<M: Message<Reply = ()>>(
    client: &Client<Gate>,
    gate: &Gate,
    message: fn(u64) -> M,
) where
    Gate: Handler<M>,
{
    let until = *lock(&gate.0.0) + 4;
    let calls: Vec<_> = (0..3)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move { client.call(&message(until)).await.map(drop) })
        })
        .collect();
    tokio::task::yield_now().await;
    client.call::<Pass>(&Pass).await.expect("answered");
    for call in calls {
        assert_eq!(call.await.expect("no panic"), Ok(()));
    }
}

#[test]
fn a_handler_that_computes_runs_beside_its_connection_from_the_first_call_on() {
    story(|client, gate| async move { all_at_once(&client, &gate, Block).await });
}

#[test]
fn a_handler_that_is_said_to_be_long_does_also_after_many_short_calls() {
    story(|client, gate| async move {
        for _ in 0..50 {
            client.call(&Long(0)).await.expect("answered");
        }
        all_at_once(&client, &gate, Long).await;
    });
}

/// A fast handler runs in the connection's task. After one slow call, it gets its own task again.
#[test]
fn a_handler_that_turns_out_to_be_long_does_again() {
    story(|client, gate| async move {
        for _ in 0..50 {
            client.call(&Block(0)).await.expect("answered");
        }
        client.call(&Block(SLOW)).await.expect("answered");
        all_at_once(&client, &gate, Block).await;
    });
}

/// Slow calls arrive in one batch, for a method that has been fast so far. Only the first may run
/// in the connection's task. The other handlers wait for each other, so they finish only if each
/// gets its own task.
#[test]
fn a_batch_that_turns_out_to_be_long_is_spread_over_tasks() {
    story(|client, gate| async move {
        for _ in 0..50 {
            client.call(&Block(0)).await.expect("answered");
        }
        let until = *lock(&gate.0.0) + 4;
        // Make all calls from one task of the runtime, so that they are written together.
        let together = tokio::spawn(async move {
            let call = async |until| client.call(&Block(until)).await.map(drop);
            tokio::try_join!(call(SLOW), call(until), call(until), call(until))
        });
        together.await.expect("no panic").expect("answered");
    });
}

/// A long handler of the caller's own node does not run in the caller's task.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_handler_that_is_said_to_be_long_runs_beside_a_local_caller() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let node = start(1, &[], rpc::Config::default()).await;
    node.add_service(Gate::default()).expect("added");
    let client = node.client::<Gate>(1).timeout(PATIENCE);
    tokio::try_join!(client.call(&Long(2)), client.call(&Pass)).expect("answered");
}
