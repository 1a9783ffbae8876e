//! A nested call carries the headers of its trace, as far as they fit.

use chinwag::monitoring::TraceContext;
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Context, service};

use super::*;
use crate::repeated_headers::as_received;

const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

type Adjust = fn(Client<Relay>) -> Client<Relay>;

/// A service that calls node 1, with a client that the function has adjusted.
struct Relay(Adjust);

#[service(name = "relay")]
impl Relay {
    #[method(name = "relay")]
    async fn relay(&self, cx: &Context) -> Result<String, Status> {
        Ok(RelayClient(self.0(cx.client(1))).list().await?.to_string())
    }

    /// Returns `parent` if the call has a trace, and then its `tracestate` headers.
    #[method(name = "list")]
    async fn list(&self, cx: &Context) -> String {
        let states = cx.headers().iter().filter(|(key, _)| *key == "tracestate");
        let states = states.map(|(_, value)| str::from_utf8(value).expect("text"));
        Vec::from_iter(cx.trace().map(|_| "parent").into_iter().chain(states)).join(" ")
    }
}

/// Gives each call of `relay` this parent, and a state in two headers.
struct SendTrace(&'static str);

impl Interceptor for SendTrace {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if call.method() == "relay" {
            let trace = [("traceparent", self.0), ("tracestate", "a=1"), ("tracestate", "b=2")];
            *call.headers_mut() = as_received(&trace);
        }
        Ok(())
    }
}

/// Sends a trace to the relay on node 2, and returns the part of it that reaches node 1.
async fn relayed(nodes: &[Node], parent: &'static str, adjust: Adjust) -> String {
    nodes.iter().for_each(|node| node.add_service(Relay(adjust)).expect("added"));
    nodes[1].add_interceptor(Role::Outbound, SendTrace(parent));
    RelayClient(nodes[1].client(2)).relay().await.expect("answered").to_string()
}

fn filled<const LEN: usize>(client: Client<Relay>) -> Client<Relay> {
    client.header("filler", &[0; LEN]).expect("it fits")
}

#[test]
fn the_state_follows_its_own_trace_and_never_makes_the_headers_too_large() {
    let cases: [(&str, Adjust, &str); 7] = [
        (PARENT, |it| it, "parent a=1,b=2"),
        ("invalid", |it| it, ""),
        (PARENT, |it| it.header("tracestate", b"own=1").expect("it fits"), "parent own=1"),
        (PARENT, |it| it.traced(TraceContext::new(7, 7, true).expect("valid")), "parent"),
        (PARENT, |it| it.with_options(chinwag::client::CallOptions::new()), "parent a=1,b=2"),
        (PARENT, filled::<8_100>, "parent"),
        (PARENT, filled::<8_180>, ""),
    ];
    for (parent, adjust, expected) in cases {
        check(0..1, move |world| async move {
            let (nodes, _) = cluster(&world, 2).await;
            assert_eq!(relayed(&nodes, parent, adjust).await, expected);
        });
    }
}

#[test]
fn a_trace_fails_no_call_to_a_peer_whose_lower_limit_is_not_known_yet() {
    check(0..1, |world| async move {
        let (nodes, _) = disconnected_pair(&world, |builder, host| match host {
            0 => builder.rpc(rpc::Config { headers_len_max: 256, ..rpc::Config::default() }),
            _ => builder,
        })
        .await;
        assert_eq!(relayed(&nodes, PARENT, filled::<240>).await, "");
    });
}
