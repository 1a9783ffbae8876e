//! Calls stay cheap and even while a whole data centre is sick.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::Consistency;
use chinwag::protocol::select::{NodeSelector, Picks, SelectError, Topology};
use chinwag_tests::cases::{check_cases, in_turn};

use super::*;

/// [`Nearest`], with a count of its selections.
#[derive(Clone, Default)]
struct Counting(Arc<AtomicUsize>);

impl NodeSelector for Counting {
    fn select(
        &self,
        on: &Topology,
        level: Consistency,
        out: &mut Picks,
    ) -> Result<(), SelectError> {
        self.0.fetch_add(1, Relaxed);
        Nearest.select(on, level, out)
    }

    fn allows_ejection(&self) -> bool {
        true
    }
}

/// Starts the members 2 to 21 beside the caller, 22 to 29 near it, and 30 to 33 far away.
async fn three_regions(world: &World) -> Cluster {
    let [eu, uk, ap] = [0..21, 21..29, 29..33].map(Vec::from_iter);
    world.regions(
        &[("eu", &eu), ("uk", &uk), ("ap", &ap)],
        &[("eu", "uk", millis(10)), ("eu", "ap", millis(60)), ("uk", "ap", millis(60))],
    );
    let cluster = Cluster::start(world, 32).await;
    cluster.caller.set_selector(Nearest);
    // Probes measure the distances.
    world.run_for(secs(40)).await;
    cluster
}

#[test]
#[ignore = "slow"]
fn two_groups_each_find_their_substitutes_with_few_selections_and_share_them_evenly() {
    let cases = in_turn("sickness", [Sickness::Fails(Code::Internal), Sickness::Hangs]);
    check_cases(0..2, &cases, |world, sickness| async move {
        let cluster = three_regions(&world).await;
        cluster.load(1).await;
        cluster.set_sick((2..=21).map(|id| (id, sickness)));
        cluster.load(2).await;

        let selector = Counting::default();
        let groups = [0, 1].map(|half| cluster.caller.group(move |it| it.id.get() % 2 == half));
        let turn = AtomicUsize::new(0);
        let alternate = |client: Balanced<_>| {
            client.selector(selector.clone()).among(&groups[turn.fetch_add(1, Relaxed) % 2])
        };
        let times = cluster.call_every(millis(1) / 2, 1_000, alternate, || 1).await;
        assert!(count_bad(&times) <= 20, "each sick member gets one trial at most");
        let selections = selector.0.load(Relaxed);
        assert!(selections < 3_500, "{selections}");
        let calls = cluster.take_calls();
        assert!((22..=29).all(|id| (115..135).contains(&calls[&id])), "{calls:?}");
    });
}

#[test]
#[ignore = "slow"]
fn calls_return_to_each_nearer_region_when_it_recovers() {
    check(0..1, |world| async move {
        let cluster = three_regions(&world).await;
        for (sick, serving) in [(2..=29, 30..=33), (2..=21, 22..=29), (2..=19, 20..=21)] {
            cluster.set_sick(sick.map(|id| (id, Sickness::Fails(Code::Internal))));
            cluster.call_every(millis(20), 900, |client| client, || 1).await;
            cluster.take_calls();
            let outcome = cluster.load_with(2, |client| client, || 1).await;
            let share = 300 / serving.clone().count();
            let busy = outcome.calls.iter().filter(|(_, calls)| **calls >= share);
            assert!(busy.map(|(id, _)| *id).eq(serving), "{outcome:?}");
        }
    });
}
