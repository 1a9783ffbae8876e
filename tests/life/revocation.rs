use chinwag::{Builder, Config, Node};
use chinwag_sim::{check, millis, secs};

use crate::authority::{Authority, reload};
use crate::program::desk::{Peer, PeerClient};
use crate::program::secret;

#[test]
#[ignore = "slow"]
fn matrix() {
    for transitional in [false, true] {
        for traffic in [0, 1, 2] {
            for pause in [0, 50, 3_000, 40_000] {
                for evictor in [0usize, 2] {
                    check(0..2, |world| async move {
                        let authority = Authority::new(4);
                        let all = [1, 2, 3, 4].map(|id| authority.certificates(id));
                        let configure = move |builder: Builder<_>, host: u32| {
                            let c = all[host as usize].clone();
                            builder.secret(secret(0)).certificates(if transitional {
                                c.transitional()
                            } else {
                                c
                            })
                        };
                        let config = Config { cluster: "demo".into(), ..Config::lan() };
                        let nodes = world
                            .cluster_with(4, config, configure, |n: &Node| n.add_service(Peer))
                            .await;
                        world.now_goes_wrong().lasting(millis(1)).pause(3);
                        let mut subs = Vec::new();
                        for a in 0..4 {
                            for b in 1..=4u64 {
                                let p = PeerClient(nodes[a].client(b).without_timeout());
                                if traffic >= 1 {
                                    p.ping().await.expect("x");
                                }
                                if traffic == 2 {
                                    subs.push(p.subscribe().await);
                                }
                            }
                        }
                        world.run_for(secs(1)).await;
                        authority.revoke(&[4]);
                        reload(&nodes[..3]);
                        world.run_for(millis(pause)).await;
                        let e = nodes[evictor].evict(nodes[3].id());
                        let mut s = String::new();
                        for _ in 0..6 {
                            world.run_for(secs(10)).await;
                            s += &format!(
                                " {:?}/{}/{:?}",
                                nodes[3].health(),
                                nodes[3].members().live(),
                                [0, 1, 2].map(|i| nodes[i].members().live())
                            );
                        }
                        eprintln!(
                            "tr={transitional} traffic={traffic} pause={pause} ev={evictor} {e:?}{s}"
                        );
                    });
                }
            }
        }
    }
}
