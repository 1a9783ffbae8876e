//! The methods for porting a program from an RPC library that calls by address (`docs/porting.md`).

use chinwag::client::NodeOrGuest;
use chinwag::cluster::Snapshot;
use chinwag::codec::Cbor;
use chinwag::{Bytes, Context, Raw, service};

use super::*;

/// A type that is not `Clone`.
#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Ticket(u8);

struct Desk;

#[service(name = "desk")]
impl Desk {
    /// Returns the id of the called node, and whether the caller is a guest.
    #[method(name = "ask")]
    async fn ask(&self, cx: &Context) -> Cbor<(u64, bool)> {
        Cbor::new((cx.runtime().id().get(), cx.caller().is_guest))
    }

    #[method(name = "stamp")]
    async fn stamp(&self, ticket: Cbor<Ticket>) -> Cbor<Ticket> {
        Cbor::new(ticket.try_into_inner().expect("a request is not shared"))
    }

    #[method(name = "echo")]
    async fn echo(&self, body: Bytes) -> Raw {
        Raw(body)
    }

    #[method(name = "file", one_way)]
    async fn file(&self, _body: Bytes) {}
}

async fn desks(world: &World) -> Vec<Node> {
    world.regions(&[("eu", &[0, 1, 2])], &[]);
    world.cluster(3, |node: &Node| node.add_service(Desk)).await
}

#[test]
fn the_same_code_calls_all_members_by_address_from_a_node_and_from_a_guest() {
    check(0..1, |world| async move {
        let nodes = desks(&world).await;
        let guest = Guest::builder_at([nodes[0].advertised_addr()]);
        let guest = guest.connect_on(world.runtime(0)).await.expect("it is let in");
        for (caller, is_guest) in
            [(NodeOrGuest::from(guest), true), (nodes[1].clone().into(), false)]
        {
            let mut answers = Vec::new();
            for member in caller.members().all() {
                let desk = DeskClient(caller.client_at(member.addr).expect("it is a member"));
                answers.push(*desk.ask().await.expect("answered"));
            }
            assert_eq!(answers, [1, 2, 3].map(|id| (id, is_guest)));
            let status =
                caller.client_at::<Desk>(([10, 9, 9, 9], 1).into()).expect_err("no member");
            assert!(status.never_sent() && status.message.contains("10.9.9.9:1"), "{status}");
        }
    });
}

#[test]
fn a_node_that_takes_over_the_address_of_a_younger_member_calls_itself_there() {
    check(0..1, |world| async move {
        let nodes = desks(&world).await;
        let (node, addr) = (&nodes[0], nodes[2].advertised_addr());
        world.now_goes_wrong().partition([0, 1], [2]);
        node.set_advertised(addr).await.expect("a valid address");
        let has_both = |view: &Snapshot| view.all().filter(|it| it.addr == addr).count() == 2;
        node.wait_for(has_both, secs(1)).await.expect("node 3 is not yet dead");
        assert_eq!(node.client_at::<Desk>(addr).expect("it is a member").peer(), node.id());
    });
}

#[test]
fn a_seed_can_be_an_address() {
    check(0..1, |world| async move {
        let (nodes, _) =
            cluster_with(&world, 1, |it| it.seed_addrs([([10, 9, 9, 9], 1).into()])).await;
        assert!(nodes[0].seeds().contains(&"10.9.9.9:1".into()));
    });
}

#[test]
fn a_balanced_client_can_include_its_own_node() {
    check(0..1, |world| async move {
        let nodes = desks(&world).await;
        let called = async |client: chinwag::Balanced<Desk>| {
            let (desk, mut counts) = (DeskClient(client), [0; 3]);
            for _ in 0..6 {
                counts[usize::try_from(desk.ask().await.expect("answered").0 - 1).unwrap()] += 1;
            }
            counts
        };
        let without = |id| nodes[0].group(move |member| member.id.get() != id);
        let all = || nodes[0].balanced().including_local();
        assert_eq!(called(all()).await, [2, 2, 2]);
        assert_eq!(called(nodes[0].balanced()).await, [0, 3, 3]);
        assert_eq!(called(all().among(&without(1))).await, [0, 3, 3]);
        assert_eq!(called(all().among(&without(2))).await, [3, 0, 3]);
        for key in 0..6 {
            let owner = nodes[0].owners([key], 1).expect("there are members")[0];
            let desk = DeskClient(all().selector(chinwag::select::Rendezvous::new(&[key])));
            assert_eq!(desk.ask().await.expect("answered").0, owner.get());
        }
        nodes[0].remove_service::<Desk>();
        assert_eq!(called(all()).await, [0, 3, 3]);
    });
}

#[test]
fn a_balanced_client_omits_its_own_node_after_a_leave_or_an_eviction() {
    for is_evicted in [false, true] {
        check(0..1, |world| async move {
            let nodes = desks(&world).await;
            let all = nodes[0].balanced().including_local();
            let clients = [all.clone().among(&nodes[0].group(|_| true)), all].map(DeskClient);
            if is_evicted {
                nodes[1].evict(1).expect("it is a member");
                world.run_for(secs(1)).await;
            } else {
                nodes[0].leave().await.expect("it is acknowledged");
            }
            for desk in clients.iter().cycle().take(6) {
                assert_ne!(desk.ask().await.ok().map(|reply| reply.0), Some(1));
            }
        });
    }
}

#[test]
fn a_balanced_client_calls_its_own_node_while_that_drains() {
    check(0..1, |world| async move {
        let nodes = desks(&world).await;
        let own = nodes[0].group(|it| it.id.get() == 1);
        let alone = DeskClient(nodes[0].balanced().including_local().among(&own));
        let guard = nodes[0].work_guard("test").expect("it is not leaving");
        let work = async {
            guard.drained().await;
            assert_eq!(alone.ask().await.expect("answered").0, 1);
            drop(guard);
        };
        join(nodes[0].leave(), work).await.0.expect("it is acknowledged");
        assert_eq!(alone.ask().await.expect_err("it has left").code, Code::Unavailable);
        nodes[0].shutdown().await;
        assert!(alone.ask().await.expect_err("it has stopped").message.contains("shut down"));
    });
}

#[test]
fn a_decoded_body_is_taken_without_a_clone() {
    check(0..1, |world| async move {
        let desk = DeskClient(desks(&world).await[0].client(2));
        let ticket = desk.stamp(&Cbor::new(Ticket(7))).await.expect("answered");
        assert!(ticket.clone().try_into_inner().is_err());
        assert_eq!(ticket.try_into_inner().ok(), Some(Ticket(7)));
    });
}

#[test]
#[ignore = "slow"]
fn a_higher_message_len_max_needs_no_other_setting() {
    for message_len_max in [32 << 20, 128 << 20] {
        check(0..1, |world| async move {
            let config = rpc::Config { message_len_max, ..rpc::Config::default() };
            let configure = move |builder: Builder<_>, _| builder.rpc(config.clone());
            let boot = |node: &Node| node.add_service(Desk);
            let nodes = world.cluster_with(2, Config::lan(), configure, boot).await;
            let body = Raw::from(vec![0; message_len_max as usize]);
            for mut desk in [1, 2].map(|id| DeskClient(nodes[0].client(id).sender())) {
                assert_eq!(desk.echo(&body).await.expect("answered").len(), body.0.len());
                desk.file(&body).await.expect("accepted");
                desk.0.flush().await.expect("handled");
            }
        });
    }
}
