//! The batches of the rustdoc of `Node::owners`.

use std::collections::BTreeMap;

use chinwag::{Balanced, Context, Node, NodeId, Status, service};

pub(crate) struct Visits;

#[service(name = "visits")]
impl Visits {
    /// Returns the id of the node that has served the users.
    #[method(name = "touch", idempotent)]
    async fn touch(&self, cx: &Context, _users: Vec<u64>) -> u64 {
        cx.runtime().id().get()
    }
}

/// Returns the same bytes on every host, unlike `to_ne_bytes` or `std::hash`.
fn key(user: u64) -> [u8; 8] {
    user.to_be_bytes()
}

pub(crate) async fn touch(visits: &Balanced<Visits>, user: u64) -> Result<u64, Status> {
    Ok(VisitsClient(visits.by_key(key(user))).touch(vec![user]).await?.to_native())
}

/// Makes one call for each owner, and returns the node that has served each user.
pub(crate) async fn touch_all(
    node: &Node,
    visits: &Balanced<Visits>,
    users: &[u64],
) -> Result<BTreeMap<u64, u64>, Status> {
    let mut batches = BTreeMap::<NodeId, Vec<u64>>::new();
    for &user in users {
        let owner = node.owners(key(user), 1).expect("this node is a member")[0];
        batches.entry(owner).or_default().push(user);
    }

    let mut served = BTreeMap::new();
    for (owner, batch) in batches {
        let reply = VisitsClient(node.client(owner)).touch(batch.clone()).await;
        for user in batch {
            let server = match &reply {
                Ok(server) => server.to_native(),
                // The keys have different second owners, so each key goes singly.
                Err(_) => touch(visits, user).await?,
            };
            served.insert(user, server);
        }
    }
    Ok(served)
}
