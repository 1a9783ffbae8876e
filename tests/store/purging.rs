//! Purges while replicas die and are replaced (PROTOCOL.md §6.5, §6.10).

use chinwag_sim::{check, secs};

use crate::cluster::id;
use crate::deployment::{Deployment, End, Shape};
use crate::keeping::{purges, purging_soon};

#[test]
fn gauges_show_that_purges_have_stopped() {
    check(0..1, |world| async move {
        let shape = Shape { configure: purging_soon, ..Shape::new(3, 3) };
        let deployment = Deployment::start(&world, shape).await;
        let gauges = || {
            let stats = world.node(1).expect("it runs").stats();
            ["hand_overs_pending", "tombstone_age_seconds", "purge_overdue_seconds"]
                .map(|name| stats.extension(&format!("chinwag_store_{name}")).expect(name))
        };
        deployment.down([2], End::Crash).await;
        deployment.sees(0, 1).await;
        assert!(!purges(&deployment, 0).await);
        assert!(matches!(gauges(), [1, 14, 9] | [1, 15, 10]), "{:?}", gauges());
        deployment.store(0).forget(id(2)).await.expect("it is dead");
        deployment.until(secs(5), "the gauges fall", || gauges() == [0; 3]).await;
    });
}
