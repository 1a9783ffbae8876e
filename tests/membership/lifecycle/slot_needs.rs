//! Slots that need a condition of their node.

use std::assert_matches;

use chinwag::{Node, NodeRuntime};
use chinwag_leases::{Leases, LeasesError};
use chinwag_sim::{check, secs};

#[test]
#[ignore = "slow"]
fn a_node_competes_while_its_condition_is_met_unless_it_has_withdrawn() {
    for is_election in [false, true] {
        check(0..1, move |world| async move {
            let boot = move |node: Node| async move {
                let leases = node.add_extension(Leases::voters([1, 2, 3])).await?;
                let slots = if is_election { leases.elect("a") } else { leases.spread("a", 1) }?;
                let early = slots.clone().needs(["disk"]);
                assert_matches!(early, Err(LeasesError::UnknownCondition { .. }));
                let disk = node.condition("disk");
                disk.set_ready();
                let own = slots.clone().needs(["disk"])?;
                node.spawn(async move {
                    while let Some(lease) = own.next().await {
                        NodeRuntime::current().spawn(async move { lease.ending().await });
                    }
                });
                Ok::<_, LeasesError>((slots, disk))
            };
            let (_nodes, handles) = world.cluster_of(3, boot).await;
            let slots = |host| handles.get(host).expect("it runs").0;
            let disk = |host| handles.get(host).expect("it runs").1;
            let holder_after = async |seconds| {
                world.run_for(secs(seconds)).await;
                (0..3).find(|host| slots(*host).check("key").is_ok())
            };
            let first = holder_after(15).await.expect("a holder");
            disk(first).set_waiting("it hangs");
            assert_eq!(holder_after(4).await, Some(first), "a short outage moves nothing");
            let second = holder_after(4).await.expect("another holder");
            assert_ne!(second, first);

            (0..3).for_each(|host| disk(host).set_failed("it is broken"));
            assert_eq!(holder_after(8).await, None);
            slots(first).withdraw();
            disk(first).set_ready();
            assert_eq!(holder_after(10).await, None);
            disk(second).set_ready();
            assert_eq!(holder_after(8).await, Some(second));
        });
    }
}
