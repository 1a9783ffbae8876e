//! [`CheckLinks`]: which members a node cannot call.

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag::messages::{Layouts, Message};
use chinwag::{Layout, Node};
use rkyv::{Archive, Serialize};

use crate::{Administration, Describe};

/// A request that a node call some members. The reply lists those that have not answered. Gossip
/// goes around a cut link, so the view does not show one.
#[derive(Archive, Serialize, Clone, Debug)]
#[rkyv(derive(Layout))]
pub struct CheckLinks {
    /// The ids of other members that have the extension [`Admin`](crate::Admin).
    pub ids: Vec<u64>,
}

impl Message for CheckLinks {
    type Reply = Vec<u64>;
    const NAME: &'static str = "check links";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// The longest time for which a node waits for the answers.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Returns those of `ids` that do not answer `node` within half of the caller's `remaining` time.
pub(crate) async fn unreachable(
    node: &Node,
    mut ids: BTreeSet<u64>,
    remaining: Option<Duration>,
) -> Vec<u64> {
    let timeout = remaining.map_or(WAIT_MAX, |time| WAIT_MAX.min(time / 2));
    let view = node.members();
    let call = |&id: &u64| {
        let client = node.client::<Administration>(id).timeout(timeout);
        (id, node.runtime().spawn(async move { client.call(&Describe).await.is_ok() }))
    };
    let live = ids.iter().filter(|id| view.get((**id).into()).is_some());
    for (id, has_answered) in Vec::from_iter(live.map(call)) {
        if has_answered.await.unwrap_or(false) {
            ids.remove(&id);
        }
    }
    Vec::from_iter(ids)
}
