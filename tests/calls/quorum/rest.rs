//! The calls that are still open when a fan-out has its replies.

use chinwag::ByView;
use chinwag::client::FanOut;

use super::*;

/// Makes 20 writes with `write`, and returns how many each replica has got. The third replica is
/// the slowest.
fn writes_per_replica(write: impl AsyncFn(FanOut<Replica>, Put) -> bool + Sync) -> [usize; 3] {
    let counts = std::sync::Mutex::new([0; 3]);
    check(0..1, async |world: World| {
        let nodes = three(&world, |_| Ok::<_, Status>(())).await;
        let replicas: [Arc<Replica>; 3] = Default::default();
        for (at, delay) in [millis(2), millis(2), millis(5)].into_iter().enumerate() {
            let replica = replicas[at].clone();
            nodes[at].add_service(SlowReplica { replica, delay }).expect("added");
        }

        for key in 0..20 {
            assert!(write(nodes[0].fan_out([1, 2, 3]), Put { key, value: 7, stamp: 1 }).await);
        }
        world.run_for(millis(100)).await;
        *counts.lock().expect("no panic") = replicas.map(|replica| keys_of(&replica));
    });
    counts.into_inner().expect("no panic")
}

fn view(put: &Put) -> View<Put> {
    View::of(put).expect("encoded")
}

#[test]
fn the_other_calls_finish_or_are_cancelled_as_the_name_says() {
    let finished = [
        writes_per_replica(async |all, put| all.first_and_finish_rest(2, &put).await.is_ok()),
        writes_per_replica(async |all, put| {
            all.request::<Put>(&put).first_and_finish_rest(2).await.is_ok()
        }),
        writes_per_replica(async |all, put| {
            all.by_view().first_and_finish_rest(2, &view(&put)).await.is_ok()
        }),
        writes_per_replica(async |all, put| {
            all.by_view().request::<Put>(&view(&put)).first_and_finish_rest(2).await.is_ok()
        }),
    ];
    assert_eq!(finished, [[20, 20, 20]; 4]);

    let cancelled = [
        writes_per_replica(async |all, put| all.first_and_cancel_rest(2, &put).await.is_ok()),
        writes_per_replica(async |all, put| {
            all.request::<Put>(&put).first_and_cancel_rest(2).await.is_ok()
        }),
        writes_per_replica(async |all, put| {
            all.by_view().first_and_cancel_rest(2, &view(&put)).await.is_ok()
        }),
        writes_per_replica(async |all, put| {
            all.by_view().request::<Put>(&view(&put)).first_and_cancel_rest(2).await.is_ok()
        }),
    ];
    assert_eq!(cancelled, [[20, 20, 0]; 4]);
}
