//! Raw bodies, headers, interceptors, call statistics, balanced calls and fan-outs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::monitoring::{TRACEPARENT, TraceContext};
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Bytes, Code, Consistency, Context, Node, Raw, Status, View, message, service};
use futures_lite::future::{or, zip};

use crate::Host;
use crate::patient_nodes::{cluster, start};
use crate::probe::{Echo, Hang, PATIENCE, Probe};
use crate::tools::{Tally, eventually};

/// A service with every kind of body.
#[derive(Clone, Default)]
struct Mixed {
    handled: Arc<Tally>,
}

/// A typed request with a raw reply.
#[message(name = "repeat", reply = Raw, idempotent)]
struct Repeat {
    byte: u8,
    times: u32,
}

/// Echoes a request header in a reply header, and fails if `fails` is set.
#[message(name = "tell", reply = String)]
struct EchoHeader {
    fails: bool,
}

#[service(name = "mixed")]
impl Mixed {
    /// Takes a raw request and returns a raw reply.
    #[method(name = "reverse", marker = Reverse)]
    async fn reverse(&self, bytes: Bytes) -> Raw {
        let mut bytes = bytes.to_vec();
        bytes.reverse();
        bytes.into()
    }

    async fn repeat(&self, repeat: View<Repeat>) -> Raw {
        self.handled.add();
        vec![repeat.byte; repeat.times.to_native() as usize].into()
    }

    async fn echo_header(&self, cx: &Context, request: View<EchoHeader>) -> Result<String, Status> {
        let asked = cx.headers().get("asked").unwrap_or_default();
        let too_large = |error| Status::new(Code::TooLarge, format!("{error}"));
        cx.set_header("answered", asked).map_err(too_large)?;
        if request.fails {
            return Err(Status::new(Code::AppError, "as asked"));
        }
        Ok(String::from_utf8_lossy(asked).into_owned())
    }
}

async fn pair_with_mixed(host: &dyn Host) -> (Vec<(Node, Probe)>, Mixed) {
    let nodes = cluster(host, 2).await;
    let mixed = Mixed::default();
    for (node, _) in &nodes {
        node.add_service(mixed.clone()).expect("added");
    }
    (nodes, mixed)
}

/// Covers local and remote calls, with bodies that are empty, small, or too large to be copied.
pub async fn raw_bodies_go_both_ways(host: &dyn Host) {
    let (nodes, _) = pair_with_mixed(host).await;
    for peer in [1, 2] {
        let client = nodes[0].0.client::<Mixed>(peer).timeout(PATIENCE);
        for len in [0_u32, 1, 3, 1_000, 100_000] {
            let bytes: Vec<u8> = (0..len).map(|at| at.to_le_bytes()[0]).collect();
            let mut reversed = bytes.clone();
            reversed.reverse();
            let reply = client.call_method::<Reverse>(&bytes.into()).await.expect("answered");
            assert_eq!(reply, reversed);
            assert!(
                len == 0 || peer == 1 || reply.as_ptr().addr().is_multiple_of(16),
                "aligned as it came"
            );
            let repeated = client.call(&Repeat { byte: 7, times: len }).await.expect("answered");
            assert_eq!(repeated, vec![7; len as usize]);
        }
    }
}

/// Checks headers set on the client, on one call, and on the reply.
pub async fn headers_go_both_ways(host: &dyn Host) {
    let (nodes, _) = pair_with_mixed(host).await;
    for peer in [1, 2] {
        let client = nodes[0].0.client::<Mixed>(peer).timeout(PATIENCE);
        let none = client.call(&EchoHeader { fails: false }).await.expect("answered");
        assert_eq!(*none, *"");
        let always = client.clone().header("asked", b"by the client").expect("fits");
        assert_eq!(
            *always.call(&EchoHeader { fails: false }).await.expect("answered"),
            *"by the client"
        );
        let request = EchoHeader { fails: false };
        let once =
            client.request::<EchoHeader>(&request).header("asked", b"by the call").expect("fits");
        let reply = once.send().await.expect("answered");
        assert_eq!(reply.headers.get("answered"), Some(&b"by the call"[..]));
        assert_eq!(*reply.body, *"by the call");
        let status = always.call(&EchoHeader { fails: true }).await.expect_err("as asked");
        assert_eq!((status.code, &*status.message), (Code::AppError, "as asked"));
        assert_eq!(
            status.headers().get("answered"),
            Some(&b"by the client"[..]),
            "a failure has them too"
        );
    }
}

/// An interceptor that records the calls it sees, in order.
#[derive(Clone)]
struct Watcher {
    name: &'static str,
    seen: Arc<Mutex<Vec<String>>>,
}

impl Watcher {
    fn note(&self, what: String) {
        self.seen.lock().expect("nobody panics with it").push(what);
    }
}

impl Interceptor for Watcher {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        let Self { name, .. } = self;
        let service = call.service();
        let method = call.method();
        let peer = call.peer();
        self.note(format!("{name} {:?} {service}.{method} with {peer}", call.role()));
        if call.headers().get("forbidden").is_some_and(|by| by == name.as_bytes()) {
            return Err(Status::new(Code::AppError, "forbidden"));
        }
        let too_large = |error| Status::new(Code::TooLarge, format!("{error}"));
        if call.role() == Role::Outbound && call.headers().get("asked").is_none() {
            call.headers_mut().push("asked", b"by the interceptor").map_err(too_large)?;
        }
        Ok(())
    }

    fn after(&self, call: &CallInfo, result: Result<(), &Status>, _took: Duration) {
        let result = result.map_err(|status| status.code);
        self.note(format!("{} {:?} {} {result:?}", self.name, call.role(), call.method()));
    }
}

/// Interceptors nest at both ends, with the first one outermost. Each is notified once of the end
/// of every call that it admitted.
pub async fn interceptors_see_change_and_refuse_calls(host: &dyn Host) {
    let (nodes, _) = pair_with_mixed(host).await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    let watcher = |name| Watcher { name, seen: seen.clone() };
    nodes[0].0.add_interceptor(Role::Outbound, watcher("outer"));
    nodes[0].0.add_interceptor(Role::Outbound, watcher("inner"));
    nodes[1].0.add_interceptor(Role::Inbound, watcher("there"));
    let taken = || std::mem::take(&mut *seen.lock().expect("nobody panics with it"));

    let client = nodes[0].0.client::<Mixed>(2).timeout(PATIENCE);
    let reply = client.call(&EchoHeader { fails: false }).await.expect("answered");
    assert_eq!(*reply, *"by the interceptor", "what it adds, the handler sees");
    let all = [
        "outer Outbound mixed.tell with 2",
        "inner Outbound mixed.tell with 2",
        "there Inbound mixed.tell with 1",
        "there Inbound tell Ok(())",
        "inner Outbound tell Ok(())",
        "outer Outbound tell Ok(())",
    ];
    assert_eq!(taken(), all);

    // The refusing interceptor is not notified of the end. The status says that no handler ran.
    for (by, sent) in [("inner", false), ("there", true)] {
        let forbidden = client.clone().header("forbidden", by.as_bytes()).expect("fits");
        let status = forbidden.call(&EchoHeader { fails: false }).await.expect_err("refused");
        let reach = (status.may_have_run(), status.never_sent());
        assert_eq!((status.code, reach), (Code::AppError, (false, !sent)), "{by}");
        let seen = taken();
        assert!(
            !seen.iter().any(|what| what.starts_with(by) && what.contains("AppError")),
            "{seen:?}"
        );
        assert_eq!(seen.last().map(String::as_str), Some("outer Outbound tell Err(AppError)"));
    }

    // Interceptors are also notified of a cancelled call.
    let hangs = nodes[0].0.client::<Probe>(2).timeout(PATIENCE);
    or(async { drop(hangs.call(&Hang).await) }, nodes[1].1.begun.reaches(1)).await;
    nodes[1].1.dropped.reaches(1).await;
    eventually(&*host.runtime(), || {
        let seen = seen.lock().expect("nobody panics with it");
        let cancelled = seen.iter().filter(|what| what.contains("hang Err(Cancelled)"));
        cancelled.count() == 3
    })
    .await;
}

/// Checks the per-method statistics of the caller and the server.
pub async fn methods_are_counted_at_both_ends(host: &dyn Host) {
    let (nodes, _) = pair_with_mixed(host).await;
    let client = nodes[0].0.client::<Mixed>(2).timeout(PATIENCE);
    for _ in 0..5 {
        client.call_method::<Reverse>(&vec![1; 100].into()).await.expect("answered");
    }
    for fails in [true, false, true] {
        assert_eq!(client.call(&EchoHeader { fails }).await.is_err(), fails);
    }
    let hangs = nodes[0].0.client::<Probe>(2).timeout(PATIENCE);
    let hanging = async {
        nodes[1].1.begun.reaches(1).await;
        let caller = nodes[0].0.stats();
        let hang = caller.method(Role::Outbound, "probe", "hang").expect("called");
        assert_eq!((hang.calls, hang.in_flight, hang.latency.count()), (1, 1, 0));
    };
    or(async { drop(hangs.call(&Hang).await) }, hanging).await;
    nodes[1].1.dropped.reaches(1).await;

    // The call counts as ended only when the handler's task has been dropped.
    eventually(&*host.runtime(), || {
        let stats = nodes[1].0.stats();
        stats.method(Role::Inbound, "probe", "hang").is_some_and(|hang| hang.in_flight == 0)
    })
    .await;
    for (node, role) in [(0, Role::Outbound), (1, Role::Inbound)] {
        let stats = nodes[node].0.stats();
        let of = |service, method| stats.method(role, service, method).expect("counted").clone();
        let reverse = of("mixed", "reverse");
        assert_eq!(
            (reverse.calls, reverse.in_flight, &reverse.errors[..]),
            (5, 0, &[][..]),
            "{role:?}"
        );
        assert_eq!((reverse.bytes_in, reverse.bytes_out), (500, 500), "{role:?}");
        assert_eq!(reverse.latency.count(), 5, "{role:?}");
        assert_eq!(of("mixed", "tell").errors, [(Code::AppError, 2)], "{role:?}");
        assert_eq!(of("probe", "hang").errors, [(Code::Cancelled, 1)], "{role:?}");
        assert!(stats.method(role, "mixed", "repeat").is_none_or(|repeat| repeat.calls == 0));
    }
    let slowest = nodes[0]
        .0
        .stats()
        .method(Role::Outbound, "mixed", "tell")
        .map(|request| request.latency.quantile(1.0));
    assert!(slowest.is_some_and(|slowest| slowest > Duration::ZERO));
}

/// A balanced call skips members that lack the service.
pub async fn a_balanced_call_finds_a_member_that_can(host: &dyn Host) {
    let nodes = cluster(host, 4).await;
    let mixed = Mixed::default();
    nodes[3].0.add_service(mixed.clone()).expect("added");
    let balanced = nodes[0].0.balanced::<Mixed>().timeout(PATIENCE);
    for _ in 0..6 {
        let reply =
            balanced.call(&Repeat { byte: 1, times: 2 }).await.expect("one of the three has it");
        assert_eq!(reply, vec![1; 2]);
    }
    assert_eq!(mixed.handled.count(), 6, "each ran once");
    let stats = nodes[0].0.stats();
    assert!(stats.retries > 0, "the selector does not know who has it");

    // The first node knows by now which members lack the service.
    let once = nodes[1].0.balanced::<Mixed>().timeout(PATIENCE).attempts(1);
    let mut refused = 0;
    for _ in 0..6 {
        refused += usize::from(once.call(&Repeat { byte: 1, times: 2 }).await.is_err());
    }
    assert!(refused > 0, "a single attempt is not tried again");

    // An error from the handler is not retried.
    let before = nodes[0].0.stats().retries;
    for (node, _) in &nodes[1..3] {
        node.add_service(mixed.clone()).expect("added");
    }
    assert_eq!(
        balanced.call(&EchoHeader { fails: true }).await.expect_err("as asked").code,
        Code::AppError
    );
    assert_eq!(nodes[0].0.stats().retries, before);

    let alone = start(host, 9, &[]).await;
    let nobody =
        alone.balanced::<Mixed>().call(&EchoHeader { fails: false }).await.expect_err("no member");
    assert_eq!((nobody.code, nobody.never_sent()), (Code::Unavailable, true));
}

/// A fan-out returns the requested number of answers, or an error that lists the failed members.
pub async fn a_fan_out_takes_the_first_answers(host: &dyn Host) {
    let nodes = cluster(host, 4).await;
    let mixed = Mixed::default();
    for place in [0, 1, 2] {
        nodes[place].0.add_service(mixed.clone()).expect("added");
    }
    let one = &nodes[0].0;
    let repeat = Repeat { byte: 3, times: 1 };
    let fan_out = one.fan_out::<Mixed>([1_u64, 2, 3, 4]).timeout(PATIENCE);

    let answers = fan_out.first_and_cancel_rest(2, &repeat).await.expect("three have it");
    assert_eq!(answers.len(), 2);
    assert!(answers.iter().all(|(member, reply)| member.get() < 4 && *reply == vec![3]));
    assert_eq!(fan_out.first_and_cancel_rest(3, &repeat).await.expect("three have it").len(), 3);
    let error = fan_out.first_and_cancel_rest(4, &repeat).await.expect_err("node 4 does not");
    assert_eq!(error.needed, 4);
    let [(member, status)] = &error.failures[..] else { panic!("one fails: {error}") };
    assert_eq!((member.get(), status.code), (4, Code::UnknownService));
    assert!(error.to_string().contains("of 4 needed answers"), "{error}");
    let too_few = one
        .fan_out::<Mixed>([2_u64])
        .first_and_cancel_rest(2, &repeat)
        .await
        .expect_err("one is not two");
    assert_eq!(
        (too_few.answered.len(), too_few.failures.len()),
        (0, 0),
        "nobody is called for nothing"
    );

    // The remaining calls either finish or are cancelled.
    let hang = one.fan_out::<Probe>([2_u64, 3]).timeout(PATIENCE);
    assert!(hang.first_and_finish_rest(0, &Hang).await.is_ok_and(|answers| answers.is_empty()));
    for (_, probe) in &nodes[1..3] {
        probe.begun.reaches(1).await;
        assert_eq!(probe.dropped.count(), 0);
    }
    let second = one.fan_out::<Probe>([2_u64]);
    let mut calls = second.request::<Hang>(&Hang).begin().expect("encoded");
    calls.add(3_u64);
    let begun = zip(nodes[1].1.begun.reaches(2), nodes[2].1.begun.reaches(2));
    or(async { drop(calls.next().await) }, async {
        let ((), ()) = begun.await;
    })
    .await;
    assert_eq!(calls.open(), 2);
    drop(calls);
    nodes[1].1.dropped.reaches(1).await;
    nodes[2].1.dropped.reaches(1).await;

    let all = one.select(Consistency::All).expect("the other three");
    let echoed = one
        .fan_out::<Probe>(all)
        .first_and_cancel_rest(3, &Echo { text: "x".into() })
        .await
        .expect("all have it");
    let mut servers: Vec<u64> =
        echoed.iter().map(|(_, echoed)| echoed.server.to_native()).collect();
    servers.sort_unstable();
    assert_eq!(servers, [2, 3, 4]);
}

/// Passes the context of its call on to another member.
#[message(name = "relay", reply = (String, u64))]
struct Relay {
    to: u64,
}

struct Relays;

#[service(name = "relays")]
impl Relays {
    async fn relay(&self, cx: &Context, relay: View<Relay>) -> Result<(String, u64), Status> {
        if relay.to == 0 {
            let trace = String::from_utf8_lossy(cx.headers().get(TRACEPARENT).unwrap_or_default());
            let millis = cx
                .remaining()
                .map_or(u64::MAX, |left| left.as_millis().try_into().unwrap_or(u64::MAX));
            return Ok((trace.into_owned(), millis));
        }
        // The inherited deadline must override this timeout.
        let client = cx.client::<Relays>(relay.to.to_native()).timeout(Duration::from_hours(1));
        let reply = client.call(&Relay { to: 0 }).await?;
        Ok((reply.0.as_str().to_owned(), reply.1.to_native()))
    }
}

/// The last call of a chain receives the trace context and the remaining time.
pub async fn nested_calls_inherit_trace_and_deadline(host: &dyn Host) {
    let nodes = cluster(host, 3).await;
    for (node, _) in &nodes {
        node.add_service(Relays).expect("added");
    }
    let trace = TraceContext::new(0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c, 0xb7ad_6b71, true)
        .expect("not 0");
    let client = nodes[0].0.client::<Relays>(2).timeout(PATIENCE);
    let reply = client.clone().traced(trace).call(&Relay { to: 3 }).await.expect("answered");
    let arrived = TraceContext::parse(reply.0.as_bytes()).expect("a context");
    assert_eq!(arrived.trace_id(), trace.trace_id());
    assert!(u128::from(reply.1.to_native()) <= PATIENCE.as_millis(), "{} ms", reply.1);
    let untraced = client.call(&Relay { to: 3 }).await.expect("answered");
    assert_eq!(untraced.0, "", "nobody wants spans, so nothing is sent");
}
