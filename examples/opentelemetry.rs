//! One OpenTelemetry trace across three nodes:
//! `cargo run --example opentelemetry --features ecosystem`.
//!
//! Copy [`Tracing`], and add it to each node for both roles. This program keeps its spans in memory
//! and prints them. A real one would give the SDK an OTLP exporter.
//!
//! The interceptor makes each call a child of the current `tracing` span, so use `instrument` on
//! the tasks that you spawn. It uses the global propagator, so set one, and include
//! `BaggagePropagator` if you use baggage.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use chinwag::protocol::rpc;
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::tokio::Node;
use chinwag::{Code, Context, Outgoing, Status, service};
use opentelemetry::baggage::BaggageExt as _;
use opentelemetry::propagation::{Extractor, Injector, TextMapCompositePropagator};
use opentelemetry::trace::{Status as SpanStatus, TraceContextExt as _, TracerProvider as _};
use opentelemetry::{KeyValue, global};
use opentelemetry_sdk::propagation::{BaggagePropagator, TraceContextPropagator};
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};
use tracing::{Instrument as _, Span, debug_span, field, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Identity, Layer as _, SubscriberExt as _};

/// Gives each call and each handler in a trace a span, and links the two through the call's
/// headers. It starts no trace, or each heartbeat of Raft and the leases would be one.
///
/// It uses the global propagator, which sends nothing until the program sets one.
struct Tracing;

impl Interceptor for Tracing {
    fn span(&self, call: &mut CallInfo) -> Option<Span> {
        let is_client = call.role() == Role::Outbound;
        let parent = match is_client {
            true => opentelemetry::Context::current(),
            false => global::get_text_map_propagator(|propagator| {
                propagator.extract_with_context(&opentelemetry::Context::new(), &Carrier(call))
            }),
        };
        if !parent.span().span_context().is_valid() {
            // With `None`, chinwag's own span would start a trace.
            return Some(Span::none());
        }
        let method = format!("{}/{}", call.service(), call.method());
        let span = info_span!(
            "rpc",
            otel.name = method,
            otel.kind = if is_client { "client" } else { "server" },
            rpc.system.name = "chinwag",
            rpc.method = method,
            peer = call.peer().get(),
            status = field::Empty, // chinwag records a failure's code here
        );
        // This fails only if no subscriber exports the span.
        _ = span.set_parent(parent);
        if is_client {
            global::get_text_map_propagator(|propagator| {
                propagator.inject_context(&span.context(), &mut Carrier(call));
            });
        }
        Some(span)
    }

    fn after(&self, _: &CallInfo, result: Result<(), &Status>, _: Duration) {
        // If the call has no span, the current one is the program's own.
        let span = Span::current();
        if span.metadata().is_none_or(|it| it.name() != "rpc") {
            return;
        }
        let code = result.map_or_else(|status| format!("{:?}", status.code), |()| "Ok".into());
        span.set_attribute("rpc.status_code", code.clone());
        if let Err(status) = result {
            span.set_attribute("error.type", code);
            span.set_status(SpanStatus::error(status.to_string()));
        }
    }
}

/// A call's headers, as OpenTelemetry reads and writes them.
struct Carrier<'a>(&'a mut CallInfo);

impl Injector for Carrier<'_> {
    fn set(&mut self, key: &str, value: String) {
        // If the headers are full, the call goes without this one. Use your nodes' limit here.
        let headers = self.0.headers_mut();
        headers.remove(key);
        let mut more = headers.clone();
        if more.set(key, value.as_bytes()).is_ok()
            && more.encoded_len() <= rpc::Config::default().headers_len_max as usize
        {
            *headers = more;
        }
    }
}

impl Extractor for Carrier<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        std::str::from_utf8(self.0.headers().get(key)?).ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.headers().iter().map(|(key, _)| key).collect()
    }
}

struct Shop;

#[service(name = "shop")]
impl Shop {
    /// Makes a call, a streaming call, a failing call and a one-way call to node 3.
    #[method(name = "order")]
    async fn order(&self, cx: &Context) -> Result<(), Status> {
        let mut warehouse = ShopClient(cx.client(3).sender());
        warehouse.reserve().await?;
        let mut items = warehouse.list().await?;
        while items.next().await.is_some() {}
        drop(items);
        let _sold_out = warehouse.gift().await;
        warehouse.notify().await?;
        warehouse.0.flush().await
    }

    #[method(name = "reserve")]
    async fn reserve(&self) {
        let span = Span::current();
        if let Some(tenant) = span.context().baggage().get("tenant") {
            span.set_attribute("tenant", tenant.clone());
        }
    }

    #[method(name = "list")]
    async fn list(&self, mut items: Outgoing<u8>) -> Result<(), Status> {
        items.send(&7).await
    }

    #[method(name = "gift")]
    async fn gift(&self) -> Result<(), Status> {
        Err(Status::new(Code::AppError, "sold out"))
    }

    #[method(name = "notify", one_way)]
    async fn notify(&self) {}
}

/// Lets node 1 order from node 2, and returns the exported spans. `set_up` gets each node first.
async fn trace_an_order(set_up: fn(&Node)) -> Result<Vec<SpanData>, Box<dyn Error>> {
    global::set_text_map_propagator(TextMapCompositePropagator::new(vec![
        Box::new(TraceContextPropagator::new()),
        Box::new(BaggagePropagator::new()),
    ]));
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));
    let logs = Identity::new(); // stands for a log that has all levels
    let layers =
        tracing_subscriber::registry().with(layer.with_filter(LevelFilter::INFO)).with(logs);
    let _subscriber = tracing::subscriber::set_default(layers);

    let mut nodes: Vec<Node> = Vec::new();
    for id in 1..=3 {
        let seeds = nodes.iter().map(|node| node.local_addr().to_string());
        let node = Node::builder(id, "127.0.0.1:0".parse()?).seeds(seeds).start().await?;
        set_up(&node);
        node.add_service(Shop)?;
        nodes.push(node);
    }
    for node in &nodes {
        node.wait_for(|view| view.live() == 3, Duration::from_mins(1)).await?;
    }
    let shop = ShopClient(nodes[0].client(2).timeout(Duration::from_mins(1)));
    shop.reserve().await?; // outside of any trace
    // The inner span is not exported, and must not split the trace.
    let order = async { shop.order().instrument(debug_span!("details")).await };
    let checkout = info_span!("checkout");
    checkout.set_parent(
        opentelemetry::Context::new().with_baggage([KeyValue::new("tenant", "acme")]),
    )?;
    order.instrument(checkout).await?;
    Ok(exporter.get_finished_spans()?)
}

fn add_tracing(node: &Node) {
    node.add_interceptor(Role::Outbound, Tracing);
    node.add_interceptor(Role::Inbound, Tracing);
}

/// Returns one line for each span of the trace of `checkout`, indented below its parent.
fn render(spans: &[SpanData]) -> String {
    fn below(span: &SpanData, spans: &[SpanData], indent: usize) -> String {
        let id = (span.span_context.trace_id(), span.span_context.span_id());
        let children =
            spans.iter().filter(|it| (it.span_context.trace_id(), it.parent_span_id) == id);
        let children = String::from_iter(children.map(|child| below(child, spans, indent + 2)));
        let failed = if span.status == SpanStatus::Unset { "" } else { " failed" };
        format!("{:indent$}{} ({:?}){failed}\n{children}", "", span.name, span.span_kind)
    }
    spans.iter().filter(|span| span.name == "checkout").map(|root| below(root, spans, 0)).collect()
}

#[expect(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

#[tokio::main(flavor = "current_thread")]
#[expect(clippy::print_stdout, reason = "it prints the trace")]
async fn run() -> Result<(), Box<dyn Error>> {
    print!("{}", render(&trace_an_order(add_tracing).await?));
    Ok(())
}

#[tokio::test]
async fn calls_streams_and_messages_over_three_nodes_are_one_trace() {
    let without = render(&trace_an_order(|_| {}).await.unwrap());
    assert_eq!(without, "checkout (Internal)\n");
    let expected = "\
checkout (Internal)
  shop/order (Client)
    shop/order (Server)
      shop/reserve (Client)
        shop/reserve (Server)
      shop/list (Client)
        shop/list (Server)
      shop/gift (Client) failed
        shop/gift (Server) failed
      shop/notify (Client)
        shop/notify (Server)
";
    let spans = trace_an_order(add_tracing).await.unwrap();
    assert_eq!((&*render(&spans), spans.len()), (expected, expected.lines().count()));
    let tenant = KeyValue::new("tenant", "acme");
    assert!(spans.iter().any(|span| span.attributes.contains(&tenant)), "baggage reaches node 3");
    let failed = spans.iter().find(|span| span.name == "shop/gift").unwrap();
    for (key, value) in [
        ("rpc.system.name", "chinwag"),
        ("rpc.method", "shop/gift"),
        ("rpc.status_code", "AppError"),
        ("error.type", "AppError"),
    ] {
        let has = |it: &KeyValue| it.key.as_str() == key && it.value.as_str() == value;
        assert!(failed.attributes.iter().any(has), "{key} in {failed:?}");
    }

    /// Stands for a proxy that copies the headers of another request.
    struct OldParent;

    impl Interceptor for OldParent {
        fn span(&self, call: &mut CallInfo) -> Option<Span> {
            Carrier(call).set("traceparent", format!("00-{:032x}-{:016x}-01", 7, 7));
            None
        }
    }

    let with_old_parent = |node: &Node| {
        node.add_interceptor(Role::Outbound, OldParent);
        add_tracing(node);
    };
    assert_eq!(render(&trace_an_order(with_old_parent).await.unwrap()), expected);

    struct FullHeaders;

    impl Interceptor for FullHeaders {
        fn span(&self, call: &mut CallInfo) -> Option<Span> {
            call.headers_mut().push("filler", &[0; 8_180]).unwrap();
            None
        }
    }

    let with_full_headers = |node: &Node| {
        node.add_interceptor(Role::Outbound, FullHeaders);
        add_tracing(node);
    };
    let cut = render(&trace_an_order(with_full_headers).await.unwrap());
    assert_eq!(cut, "checkout (Internal)\n  shop/order (Client)\n");
}
