//! The client of a slot sends views.

use chinwag::{ByView, Context, Status, View, message, service};
use chinwag_leases::Slots;
use chinwag_sim::{check, secs};

use crate::stories::{cluster, elect};

#[message(name = "sum", reply = (u64, u64), idempotent)]
struct Sum(Vec<u64>);

struct Leader(Slots);

#[service(name = "leader")]
impl Leader {
    /// Returns the sum, and the id of the node that holds the slot.
    async fn sum(&self, cx: &Context, sum: View<Sum>) -> Result<(u64, u64), Status> {
        self.0.check("")?;
        let id = cx.node().expect("running").id().get();
        Ok((sum.0.iter().map(|number| number.to_native()).sum(), id))
    }
}

#[test]
fn a_view_follows_its_slot_to_a_new_holder() {
    check(0..1, |world| async move {
        let (nodes, all) = cluster(&world, 3).await;
        let (slots, leader, _lease) = elect(&world, &all).await;
        for (node, slots) in nodes.iter().zip(&slots) {
            node.add_service(Leader(slots.clone())).expect("added");
        }
        let caller = &slots[(leader as usize + 1) % 3];
        let view = View::of(&Sum(vec![1, 2, 3])).expect("encoded");

        let reply = LeaderClient(caller.client("")).by_view().sum(&view).await.expect("answered");
        let first = u64::from(leader) + 1;
        assert_eq!(reply.into_owned().expect("read"), (6, first));

        nodes[leader as usize].shutdown().await;
        let client = caller.client::<Leader>("").timeout(secs(60));
        let reply = client.by_view().call(&view).await.expect("answered");
        let (sum, holder) = reply.into_owned().expect("read");
        assert_eq!(sum, 6);
        assert_ne!(holder, first);
    });
}
