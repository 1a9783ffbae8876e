//! A connection that is cut at every boundary between frames of an exchange, and in the middle of
//! every frame.

use std::sync::Arc;

use chinwag_conformance::probe::{PATIENCE, patient, sees};
use chinwag_conformance::tools::eventually;
use chinwag_tokio::chinwag::Node;
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::{Client, Code, Config, Raw, Runtime, Status, Tokio};

use crate::common::{Blob, Number, Relay, Work, on_threads, start_on};
use crate::proxy::{Cut, Cutting, Plan};

/// A body length that needs several fragments.
const LONG: usize = 150_000;

/// The number of a call, and its result.
struct Ended {
    number: u64,
    result: Result<(), Status>,
}

/// One exchange with calls of every shape; their numbers are fresh.
struct Script {
    client: Client<Work>,
    next: u64,
    ended: Vec<Ended>,
}

impl Script {
    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    async fn run(&mut self) {
        self.unary().await;
        let number = self.number();
        let result = blob(&self.client, number).await;
        self.ended.push(Ended { number, result });
        let number = self.number();
        let result = relay(&self.client, number).await;
        self.ended.push(Ended { number, result });
        self.unary().await;
    }

    /// Makes three concurrent unary calls.
    async fn unary(&mut self) {
        let numbers = [self.number(), self.number(), self.number()];
        let results = tokio::join!(
            unary(&self.client, numbers[0]),
            unary(&self.client, numbers[1]),
            unary(&self.client, numbers[2])
        );
        let results = [results.0, results.1, results.2];
        self.ended.extend(
            numbers.into_iter().zip(results).map(|(number, result)| Ended { number, result }),
        );
    }
}

async fn unary(client: &Client<Work>, number: u64) -> Result<(), Status> {
    let reply = client.call(&Number(number)).await?;
    assert_eq!(*reply, number);
    Ok(())
}

async fn blob(client: &Client<Work>, number: u64) -> Result<(), Status> {
    let mut bytes = number.to_le_bytes().to_vec();
    bytes.resize(LONG, 7);
    let reply = client.call_method::<Blob>(&bytes.clone().into()).await?;
    assert_eq!(reply, bytes);
    Ok(())
}

async fn relay(client: &Client<Work>, number: u64) -> Result<(), Status> {
    let mut relay = client.open(&Relay(number)).await?;
    for (of, len) in [(1, 10), (2, LONG), (3, 0)] {
        let chunk = Raw::from(vec![of; len]);
        relay.send(&chunk).await?;
        match relay.next().await {
            Some(back) => assert_eq!(back?, chunk.0),
            None => break,
        }
    }
    relay.finish();
    assert_eq!(relay.reply().await?.body.to_native(), 3);
    Ok(())
}

/// Every call ends, wherever the cut is. A successful call ran once and has the right reply, a call
/// reported as not run did not run, and none ran twice. The next call gets a new connection.
#[test]
#[ignore = "slow"]
fn a_cut_connection_loses_what_was_on_it_and_nothing_else() {
    on_threads(async {
        let (plan, work) = (Plan::new(), Work::default());
        let inner = Arc::new(Tokio::new(tokio::runtime::Handle::current()));
        let runtime: Arc<dyn Runtime> = Arc::new(Cutting { inner, plan: plan.clone() });
        // `refusals: false` turns off the connections that a node keeps open to detect crashes. A
        // node redials those at once, so it would never be without a connection.
        let config = Config { refusals: false, ..patient() };
        let rpc = rpc::Config::default();
        let one = start_on(runtime.clone(), config.clone(), 1, &[], rpc.clone()).await;
        let two = start_on(runtime.clone(), config, 2, &[&one], rpc).await;
        two.add_service(work.clone()).expect("added");
        sees(&one, 1).await;
        sees(&two, 1).await;

        let mut script =
            Script { client: one.client(2).timeout(PATIENCE), next: 0, ended: Vec::new() };
        let mut cuts = 0;
        for frames in 0.. {
            let mut is_over = false;
            for is_in_the_middle in [false, true] {
                let cut = Cut { frames, is_in_the_middle };
                // Either node may dial again for gossip, so cut until neither has a connection.
                eventually(&*runtime, || {
                    plan.arm(cut);
                    is_alone(&one) && is_alone(&two)
                })
                .await;
                let before = script.ended.len();
                script.run().await;
                is_over = plan.disarm();
                check(&script.ended[before..], cut, is_over);
                cuts += usize::from(!is_over);
            }
            if is_over {
                break;
            }
        }
        // Each frame is cut in two ways. The frames are two hellos, the methods' names, the
        // requests and answers, and their fragments and chunks.
        assert!(cuts > 2 * 25, "only {cuts} cuts");
        drop((two, script.client));
        for Ended { number, result } in script.ended {
            let runs = work.runs(number);
            match result {
                Ok(()) => assert_eq!(runs, 1, "call {number} succeeded"),
                Err(status) if status.may_have_run() => {
                    assert!(runs <= 1, "call {number}: {status}");
                }
                Err(status) => assert_eq!(runs, 0, "call {number}: {status}"),
            }
        }
    });
}

fn is_alone(node: &Node) -> bool {
    node.stats().connections == 0
}

/// Checks that at most the three concurrent calls have failed, and none if there was no cut.
fn check(ended: &[Ended], cut: Cut, is_over: bool) {
    let failed: Vec<_> = ended.iter().filter_map(|ended| ended.result.as_ref().err()).collect();
    assert!(failed.len() <= if is_over { 0 } else { 3 }, "{cut:?}: {failed:?}");
    for status in failed {
        let is_known = matches!(status.code, Code::ConnectionLost | Code::Unavailable);
        assert!(is_known, "{cut:?}: {status}");
    }
}
