//! The selector of the rustdoc of `Node::set_selector`.

use chinwag::cluster::WeakNode;
use chinwag::select::{NodeSelector, Picks, SelectError, Spread, Topology};
use chinwag::{Consistency, Node, NodeId};

/// Picks one member in proportion to its metadata entry `weight`, which defaults to 100.
pub(crate) struct Weighted {
    /// The node owns its selector, so a `Node` here would keep the node alive for ever.
    node: WeakNode,
}

impl Weighted {
    fn draw(&self, among: &Topology) -> Option<NodeId> {
        let node = self.node.upgrade()?;
        let view = node.members();
        let weight = |id| {
            let entry = view.get(id).and_then(|member| member.metadata.get("weight"));
            u64::from(entry.and_then(|text| text.parse::<u32>().ok()).unwrap_or(100))
        };

        let total: u64 = among.iter().map(weight).sum();
        let ticket = node.runtime().rng().next_u64().checked_rem(total)?;
        let mut sum = 0;
        among.iter().find(|id| {
            sum += weight(*id);
            ticket < sum
        })
    }
}

impl NodeSelector for Weighted {
    fn select(
        &self,
        among: &Topology,
        level: Consistency,
        picks: &mut Picks,
    ) -> Result<(), SelectError> {
        if level == Consistency::One
            && let Some(member) = self.draw(among)
        {
            picks.clear();
            picks.push(member);
            return Ok(());
        }
        Spread.select(among, level, picks)
    }

    fn allows_ejection(&self) -> bool {
        true
    }
}

pub(crate) fn use_weights(node: &Node) {
    node.set_selector(Weighted { node: node.downgrade() });
}
