use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use chinwag_core::rpc::{Code, Status};
use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram as Recorded, HistogramFn, Key, KeyName, Metadata,
    Recorder, SharedString,
};

use super::*;
use crate::base::runtime::fake::FakeRuntime;
use crate::base::streak::yield_now;
use crate::base::sync::lock;
use crate::message::layouts::Layouts;
use crate::message::method::Message;
use crate::message::view::View;
use crate::node::handle::Node;
use crate::serve::context::Context;
use crate::serve::service::{Handler, Methods, Service};
use crate::stats::latency::Histogram;

/// The last value of a counter or gauge, or all that a histogram was given.
#[derive(Default)]
struct Values(Mutex<Vec<f64>>);

impl CounterFn for Values {
    fn increment(&self, by: u64) {
        let before = lock(&self.0).first().copied().unwrap_or_default();
        GaugeFn::set(self, before + by as f64);
    }

    fn absolute(&self, _: u64) {
        panic!("recorders keep the maximum of absolute values");
    }
}

impl GaugeFn for Values {
    fn increment(&self, _: f64) {
        panic!("gauges are set");
    }

    fn decrement(&self, _: f64) {
        panic!("gauges are set");
    }

    fn set(&self, value: f64) {
        *lock(&self.0) = vec![value];
    }
}

impl HistogramFn for Values {
    fn record(&self, value: f64) {
        lock(&self.0).push(value);
    }
}

#[derive(Default)]
struct Kept {
    values: Mutex<BTreeMap<String, Arc<Values>>>,
    described: Mutex<BTreeSet<String>>,
}

impl Kept {
    fn at(&self, key: &Key) -> Arc<Values> {
        let labels: Vec<_> =
            key.labels().map(|label| format!("{}={}", label.key(), label.value())).collect();
        let name = format!("{} {}", key.name(), labels.join(" "));
        lock(&self.values).entry(name.trim().into()).or_default().clone()
    }

    fn get(&self, name: &str) -> Vec<f64> {
        lock(&self.values).get(name).map_or_else(Vec::new, |values| lock(&values.0).clone())
    }

    fn describe(&self, name: &KeyName) {
        assert!(lock(&self.described).insert(name.as_str().into()), "described once");
    }
}

impl Recorder for Kept {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.describe(&name);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.describe(&name);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.describe(&name);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.at(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.at(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Recorded {
        Recorded::from_arc(self.at(key))
    }
}

#[test]
fn the_recorder_gets_what_the_node_has_counted_and_each_duration_once() {
    let durations = Histogram::new();
    let mut stats = Stats { connections: 5, retries: 9, ..Stats::default() };
    stats.methods = vec![MethodStats {
        role: Role::Outbound,
        service: "shop",
        method: "buy",
        calls: 3,
        in_flight: 0,
        one_ways: 0,
        errors: vec![(Code::Overloaded, 2)],
        bytes_in: 0,
        bytes_out: 0,
        latency: durations.read(),
    }];
    let kept = Kept::default();
    let mut facade = Facade::new(1.into());
    let of_method = "node_id=1 role=outbound service=shop method=buy";
    for expected in [0, 2, 3] {
        while usize::try_from(durations.read().count()).expect("few") < expected {
            durations.record(Duration::from_millis(1));
        }
        stats.methods[0].latency = durations.read();
        metrics::with_local_recorder(&kept, || facade.record(&stats));
        let recorded = kept.get(&format!("chinwag_method_duration_seconds {of_method}"));
        assert_eq!(recorded.len(), expected);
        assert!(recorded.iter().all(|took| (0.001..0.001_126).contains(took)), "{recorded:?}");
    }
    assert_eq!(kept.get("chinwag_connections node_id=1"), [5.0]);
    assert_eq!(kept.get("chinwag_retries_total node_id=1"), [9.0]);
    let errors = format!("chinwag_method_errors_total {of_method} code=Overloaded");
    assert_eq!(kept.get(&errors), [2.0]);
    assert_eq!(lock(&kept.described).len(), Metric::ALL.len());
}

#[test]
fn metrics_that_are_added_later_are_described_and_recorded() {
    let kept = Kept::default();
    let mut facade = Facade::new(1.into());
    let added = crate::stats::extension::ExtensionMetrics::default();
    for _ in 0..3 {
        let stats = Stats { extensions: added.read(), ..Stats::default() };
        metrics::with_local_recorder(&kept, || facade.record(&stats));
        added.counter("jobs_total", "Jobs.", &[]).expect("a good name").add(2);
    }
    assert_eq!(kept.get("jobs_total node_id=1"), [4.0]);
    assert_eq!(lock(&kept.described).len(), Metric::ALL.len() + 1);
}

#[test]
fn a_gauge_that_has_ended_does_not_keep_its_last_value() {
    let kept = Kept::default();
    let mut facade = Facade::new(1.into());
    let added = crate::stats::extension::ExtensionMetrics::default();
    let gauge = added.gauge("queue", "Jobs.", &[("name", "a")]).expect("good names");
    let mut export = || {
        let stats = Stats { labelled: added.read_labelled(), ..Stats::default() };
        metrics::with_local_recorder(&kept, || facade.record(&stats));
        kept.get("queue node_id=1 name=a")
    };
    gauge.set(7);
    assert_eq!(export(), [7.0]);
    drop(gauge);
    assert!(export()[0].is_nan());
}

#[test]
fn counters_go_on_after_a_restart_and_nodes_of_one_process_stay_apart() {
    let kept = Kept::default();
    for (id, retries) in [(1, 900), (2, 5), (1, 3)] {
        lock(&kept.described).clear();
        let stats = Stats { retries, ..Stats::default() };
        metrics::with_local_recorder(&kept, || Facade::new(id.into()).record(&stats));
    }
    assert_eq!(kept.get("chinwag_retries_total node_id=1"), [903.0]);
    assert_eq!(kept.get("chinwag_retries_total node_id=2"), [5.0]);
}

/// `Node::record_metrics` records immediately, and then periodically.
#[test]
fn a_node_records_for_as_long_as_it_runs() {
    let kept = Kept::default();
    let runtime = Arc::<FakeRuntime>::default();
    let listen: SocketAddr = "10.0.0.1:1".parse().expect("an address");
    let start = Node::builder(1, listen).cluster("test").insecure().start_on(runtime.clone());
    let node = runtime.block_on(start).expect("it starts");
    let take = || {
        let values: Vec<_> = lock(&kept.values).values().cloned().collect();
        values.into_iter().map(|values| std::mem::take(&mut *lock(&values.0)).len()).sum::<usize>()
    };
    metrics::with_local_recorder(&kept, || {
        node.record_metrics(Duration::from_secs(1));
        assert!(take() > 0);
        node.record_metrics(Duration::from_secs(1));
        assert_eq!(take(), 0, "a second recorder would count everything twice");
        for _ in 0..3 {
            runtime.run();
            assert_eq!(take(), 0, "it is not time yet");
            runtime.advance(Duration::from_secs(1));
            runtime.run();
            assert!(take() > 0);
        }
    });
}

#[derive(rkyv::Archive, rkyv::Serialize)]
struct Buy;

impl Message for Buy {
    type Reply = ();
    const NAME: &'static str = "buy";
    const LAYOUTS: Layouts = Layouts::NONE;
}

struct Shop;

impl Service for Shop {
    const NAME: &'static str = "shop";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Buy>();
    }
}

impl Handler<Buy> for Shop {
    async fn handle(&self, _: &Context, _: View<Buy>) -> Result<(), Status> {
        Ok(())
    }
}

/// A task beside the recording one sees how many durations each poll has added.
#[test]
fn many_durations_are_recorded_in_short_polls() {
    const CALLS: usize = 6_000;
    const POLL_MAX: usize = 2_500;

    let kept = Arc::new(Kept::default());
    let runtime = Arc::<FakeRuntime>::default();
    let listen: SocketAddr = "10.0.0.1:1".parse().expect("an address");
    let start = Node::builder(1, listen).cluster("test").insecure().start_on(runtime.clone());
    let node = runtime.block_on(start).expect("it starts");
    node.add_service(Shop).expect("added");
    let shop = node.client::<Shop>(1);
    let series = "chinwag_method_duration_seconds node_id=1 role=outbound service=shop method=buy";

    let call = || {
        for _ in 0..CALLS {
            runtime.block_on(shop.call(&Buy)).expect("answered");
        }
    };
    let watch = |from: usize| {
        let kept = kept.clone();
        node.spawn(async move {
            let mut count = from;
            while count < from + CALLS {
                let before = std::mem::replace(&mut count, kept.get(series).len());
                assert!(count - before <= POLL_MAX, "{} in one poll", count - before);
                yield_now().await;
            }
        });
        runtime.run();
    };

    metrics::with_local_recorder(&*kept, || {
        call();
        node.record_metrics(Duration::from_secs(1));
        watch(0);

        call();
        runtime.advance(Duration::from_secs(1));
        watch(CALLS);
    });

    assert_eq!(kept.get(series).len(), 2 * CALLS);
}
