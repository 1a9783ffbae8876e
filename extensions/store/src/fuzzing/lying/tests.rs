//! An honest majority beside a replica whose lies are drawn from the seed (docs/protocol.md §6.6).

use std::sync::Mutex;

use chinwag::protocol::rng::{Rng, mix};
use chinwag::{Bytes, Node};
use chinwag_sim::{World, check, millis};

use super::{DELETED_KEYS, Honest, KEYS};
use crate::Consistency;
use crate::model::lock;

const HONEST: u32 = 4;

/// Users write and delete on all honest nodes.
async fn users_write(world: &World, honest: &mut Honest) {
    let levels = [Consistency::None, Consistency::One, Consistency::Quorum];
    for number in 0..60_u64 {
        let (at, level) = (world.choose(HONEST) as usize, levels[world.choose(3) as usize]);
        let put = u64::from(world.choose(u32::try_from(KEYS).expect("few")));
        let deleted = DELETED_KEYS + u64::from(world.choose(3));
        let value = Some(Bytes::from(format!("{number}")));
        honest.write(at, put, value.clone(), level).await;
        honest.write(at, deleted, value.filter(|_| number % 3 == 0), level).await;
        world.run_for(millis(200)).await;
    }
}

/// The honest four keep every write that was acknowledged, become equal, and stay writable, while
/// the fifth lies; docs/protocol.md §6.6.
#[test]
#[ignore = "slow"]
fn honest_replicas_outlive_a_liar() {
    let met = Mutex::new((0, 0, 0));
    check(0..8, |world| {
        let met = &met;
        async move {
            let boot = |_: &Node| Ok::<(), chinwag::AddServiceError>(());
            let nodes = world.cluster(HONEST as usize + 1, boot).await;
            // It may be the one that all others join by, and the one with the lowest id.
            let lying = usize::try_from(world.seed()).expect("small") % nodes.len();
            let mut rng = Rng::new(mix(world.seed()));
            let draw = move |count| rng.below_u64(count);
            let mut honest = Honest::beside_a_liar(nodes, lying, draw).await;
            users_write(&world, &mut honest).await;
            honest.become_equal().await;
            honest.take_writes().await;
            for store in &honest.stores {
                assert!(store.shared.replica.state().is_voting(), "nobody is forgotten");
                let stats = store.stats();
                let mut met = lock(met);
                *met = (met.0 + stats.refused, met.1 + stats.stale, met.2 + stats.exchanges_failed);
                assert_eq!(stats.dropped, 0, "{stats:?}");
            }
        }
    });
    let (refused, stale, failed) = *lock(&met);
    println!("refused {refused}, stale {stale}, exchanges failed {failed}");
    // Whether a purge makes a message stale meanwhile is up to chance.
    assert!(refused > 0 && failed > 0, "{refused} {failed}");
}
