//! Calls during a leave: calls in flight finish, new calls go elsewhere, and the wait is bounded.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chinwag::client::StreamCall;
use chinwag::protocol::membership::Planes;
use chinwag::protocol::rpc;
use chinwag::{Client, Code, Config, Context, Node, Raw, Status, View, message, service};
use futures_lite::future::zip;

use crate::Host;
use crate::flows::{Flows, Repeat};
use crate::probe::{Echo, Hang, PATIENCE, Probe, builder, cluster_with, echo, patient, sees};
use crate::tools::{Tally, poll_and_drop, spawn};

/// Answered once `open` is incremented, after a call of its own to another member.
#[message(name = "wait", reply = String)]
struct Wait {
    then_asks: u64,
}

#[derive(Clone, Default)]
struct WaitThenAsk {
    begun: Arc<Tally>,
    open: Arc<Tally>,
}

#[service(name = "gate")]
impl WaitThenAsk {
    async fn wait(&self, cx: &Context, wait: View<Wait>) -> Result<String, Status> {
        self.begun.add();
        self.open.reaches(1).await;
        let other: Client<Probe> = cx.client(wait.then_asks.to_native());
        let echoed = other.call(&Echo { text: "through".into() }).await?;
        Ok(format!("{} {}", echoed.text, echoed.server))
    }
}

/// Covers calls and streams from and to the leaving node, and nested calls that their handlers make
/// during the leave (`docs/protocol.md` §5.9.5).
pub async fn a_leave_lets_calls_in_flight_finish(host: &dyn Host) {
    drains(host, patient()).await;
}

/// The leave itself and its acknowledgements go over connections that drain, or over new ones.
pub async fn a_leave_drains_on_streams_alone(host: &dyn Host) {
    drains(host, Config { planes: Planes::StreamOnly, ..patient() }).await;
}

async fn drains(host: &dyn Host, config: Config) {
    let nodes = cluster_with(host, 3, config).await;
    let runtime = host.runtime();
    let service = WaitThenAsk::default();
    let flows = Flows::default();
    for (node, _) in &nodes {
        node.add_service(service.clone()).expect("added");
        node.add_service(flows.clone()).expect("added");
    }
    let stayer = &nodes[0].0;
    let leaver = &nodes[1].0;
    let waits = [(stayer, 2), (leaver, 1)].map(|(from, to)| {
        let client = from.client::<WaitThenAsk>(to).timeout(PATIENCE);
        spawn(&*runtime, async move {
            client.call(&Wait { then_asks: 3 }).await.map(|reply| reply.as_str().to_owned())
        })
    });
    let mut streams = [open(stayer, 2).await, open(leaver, 1).await];
    service.begun.reaches(2).await;

    // The first poll starts the leave.
    assert!(poll_and_drop(leaver.leave()).is_pending(), "calls are in flight");
    for _ in 0..3 {
        let status = echo(stayer, 2).await.expect_err("it takes no new calls");
        assert_eq!((status.code, status.may_have_run()), (Code::Unavailable, false), "{status}");
        let elsewhere = stayer.balanced::<Probe>().timeout(PATIENCE);
        let echoed =
            elsewhere.call(&Echo { text: String::new() }).await.expect("there is another member");
        assert_eq!(echoed.server.to_native(), 3);
    }
    let has_left = Arc::new(AtomicBool::new(false));
    let leaving = spawn(&*runtime, {
        let leaver = leaver.clone();
        let has_left = has_left.clone();
        async move {
            let report = leaver.leave().await;
            has_left.store(true, Ordering::SeqCst);
            report
        }
    });
    // The other members learn of the leave while the calls are open, and let them continue.
    sees(stayer, 1).await;
    sees(&nodes[2].0, 1).await;
    for stream in &mut streams {
        goes(stream).await;
    }
    assert!(!has_left.load(Ordering::SeqCst), "calls are in flight");

    service.open.add();
    for wait in waits {
        assert_eq!(wait.await.as_deref(), Ok("through 3"));
    }
    assert!(!has_left.load(Ordering::SeqCst), "streams are in flight");
    for mut stream in streams {
        goes(&mut stream).await;
        assert_eq!(stream.reply().await.expect("answered").body.to_native(), 3);
    }
    let report = leaving.await.expect("the node is there");
    assert_eq!((report.acked, report.needed), (2, 2));
    assert_eq!(poll_and_drop(leaver.leave()), std::task::Poll::Ready(Ok(report)), "the same leave");
}

async fn open(from: &Node, to: u64) -> StreamCall<Repeat> {
    let client = from.client::<Flows>(to).timeout(PATIENCE);
    let mut stream = client.open(&Repeat { chunks_max: u64::MAX }).await.expect("open");
    goes(&mut stream).await;
    stream
}

/// Sends one chunk and checks its echo.
async fn goes(stream: &mut StreamCall<Repeat>) {
    let chunk = Raw::from(vec![7; 100_000]);
    stream.send(&chunk).await.expect("sent");
    assert_eq!(stream.next().await.expect("one more").expect("well"), chunk.0);
}

/// Calls still open at the drain timeout end on both sides, and count as possibly having run.
pub async fn a_leave_waits_no_longer_than_its_drain_time(host: &dyn Host) {
    const DRAIN: Duration = Duration::from_millis(200);
    let runtime = host.runtime();
    let rpc = rpc::Config { drain_timeout: DRAIN, ..rpc::Config::default() };
    let mut nodes: Vec<(Node, Probe)> = cluster_with(host, 1, patient()).await;
    let seed = nodes[0].0.advertised_addr().to_string();
    let leaver = builder(host, 2).cluster("test").config(patient()).rpc(rpc).seeds([seed]);
    let leaver = leaver.start_on(runtime.clone()).await.expect("starts");
    let probe = Probe::default();
    leaver.add_service(probe.clone()).expect("added");
    nodes.push((leaver, probe));
    for (node, _) in &nodes {
        sees(node, 1).await;
    }
    let calls = [(0, 2), (1, 1)].map(|(from, to): (usize, u64)| {
        let client = nodes[from].0.client::<Probe>(to).without_timeout();
        spawn(&*runtime, async move { client.call(&Hang).await.map(drop) })
    });
    zip(nodes[0].1.begun.reaches(1), nodes[1].1.begun.reaches(1)).await;

    let begun = runtime.now().mono;
    nodes[1].0.leave().await.expect("the node is there");
    let took = runtime.now().mono.since(begun);
    assert!((DRAIN..PATIENCE).contains(&took), "{took:?}");
    for call in calls {
        let status = call.await.expect_err("nobody answers");
        assert_eq!((status.code, status.may_have_run()), (Code::ConnectionLost, true), "{status}");
    }
    zip(nodes[0].1.dropped.reaches(1), nodes[1].1.dropped.reaches(1)).await;
}
