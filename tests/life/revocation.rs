//! Three of four nodes reload a revocation list that names the fourth, and one then evicts it.

use chinwag::{Builder, Config};
use chinwag_sim::{check, millis, secs};

use crate::authority::{Authority, reload};
use crate::program::secret;

#[test]
#[ignore = "slow"]
fn an_evicted_node_that_only_the_others_know_as_revoked_is_not_ready() {
    // Without `refusals`, the fourth node keeps no connections that would show it the list.
    for refusals in [true, false] {
        check(0..1, |world| async move {
            let authority = Authority::new(4);
            let all = [1, 2, 3, 4].map(|id| authority.certificates(id));
            let configure = move |builder: Builder<_>, host: u32| {
                builder.secret(secret(0)).certificates(all[host as usize].clone())
            };
            let config = Config { cluster: "demo".into(), refusals, ..Config::lan() };
            let nodes = world.cluster_with(4, config, configure, |_| Ok::<(), String>(())).await;
            // Without any fault, the simulator would take the fourth node's suspicions for errors.
            world.now_goes_wrong().lasting(millis(1)).pause(3);
            world.run_for(secs(1)).await;
            authority.revoke(&[4]);
            reload(&nodes[..3]);
            nodes[0].evict(nodes[3].id()).expect("a member");
            for _ in 0..3 {
                world.run_for(secs(10)).await;
                assert!(!nodes[3].health().is_ready(), "at {:?}", world.now());
            }
        });
    }
}
