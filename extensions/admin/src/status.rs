//! [`GetStatus`]: a node's readiness, and its view of each part that needs a majority.

use chinwag::extension::{NodeExt, PartStatus};
use chinwag::messages::{Layouts, Message};
use chinwag::monitoring::ConditionState;
use chinwag::{Layout, Node};
use rkyv::{Archive, Deserialize, Serialize};

/// A request for a node's [`NodeStatus`]. The node asks no other, so it needs no majority.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
#[rkyv(derive(Layout))]
pub struct GetStatus;

impl Message for GetStatus {
    type Reply = NodeStatus;
    const NAME: &'static str = "get status";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// The reply to [`GetStatus`].
#[derive(Archive, Deserialize, Serialize, Clone, Debug, Default)]
#[rkyv(derive(Layout))]
#[non_exhaustive]
pub struct NodeStatus {
    /// The node's [health](Node::health) as text, unless it is ready.
    pub problem: Option<String>,
    /// All conditions of the node's readiness, and any that a service needs and the node lacks.
    pub conditions: Vec<ConditionReport>,
    /// The node's Raft groups, store and leases.
    pub parts: Vec<PartReport>,
}

/// One [condition](Node::condition) of a node.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, Default)]
#[rkyv(derive(Layout))]
#[non_exhaustive]
pub struct ConditionReport {
    /// The name of the condition.
    pub name: String,
    /// The reason why the condition is not met, or why calls that need it are still refused.
    /// It is `None` if neither is the case.
    pub reason: Option<String>,
    /// Whether the cause is a fault of this node.
    pub has_failed: bool,
}

/// A Raft group, the store or the leases, as one node sees them. Nodes are given by their ids.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, Default)]
#[rkyv(derive(Layout))]
#[non_exhaustive]
pub struct PartReport {
    /// The name of the part, which is also that of its condition.
    pub name: String,
    /// The sets of voters: one, or several during a change. The part needs a majority of each.
    pub voters: Vec<Vec<u64>>,
    /// The size that a smaller set counts as.
    pub voters_min: u64,
    /// A value that is greater on a node with newer knowledge of the voters and the leader.
    pub version: (u64, u64),
    /// The voters that the node cannot count on, which can include itself.
    pub missing: Vec<u64>,
    /// Whether a voter that leaves gives up its vote if the others need that.
    pub shrinks: bool,
    /// Whether the part serves only through a leader.
    pub needs_leader: bool,
    /// The leader that the node is or hears.
    pub leader: Option<u64>,
    /// The entries or keys that the slowest replica lacks, if the node knows that.
    pub lag: Option<u64>,
    /// Faults that do not stop the part: the start of a sentence, and the nodes that end it.
    pub warnings: Vec<(String, Vec<u64>)>,
}

impl NodeStatus {
    pub(crate) fn of(node: &Node) -> Self {
        let stats = node.stats();
        let parts = node.parts().all().into_iter();
        let conditions = stats.conditions.into_iter().map(|condition| ConditionReport {
            has_failed: condition.state == ConditionState::Failed,
            reason: (!condition.is_ready()).then_some(condition.reason),
            name: condition.name,
        });
        let mut conditions = Vec::from_iter(conditions);
        for need in stats.needs.into_iter().filter(|need| need.is_refusing) {
            report_refusal(&mut conditions, need.condition);
        }
        let parts = parts.filter_map(|(name, part)| Some(PartReport::new(name, part.status()?)));
        Self {
            problem: (!stats.health.is_ready()).then(|| stats.health.to_string()),
            conditions,
            parts: parts.collect(),
        }
    }
}

/// Adds to the reason of the condition `name` that calls are refused for it.
fn report_refusal(conditions: &mut Vec<ConditionReport>, name: String) {
    let refusal = |cause: &str| Some(format!("{cause}; calls that need it are refused"));
    if let Some(report) = conditions.iter_mut().find(|report| report.name == name) {
        report.reason = refusal(report.reason.as_deref().unwrap_or("it has only just recovered"));
    } else {
        let reason = refusal("the node has no such condition");
        conditions.push(ConditionReport { name, reason, has_failed: false });
    }
}

impl PartReport {
    fn new(name: String, status: PartStatus) -> Self {
        Self {
            name,
            voters: status.voters.into_iter().map(Vec::from_iter).collect(),
            voters_min: status.voters_min,
            version: status.version,
            missing: Vec::from_iter(status.missing),
            shrinks: status.shrinks,
            needs_leader: status.needs_leader,
            leader: status.leader,
            lag: status.lag,
            warnings: status.warnings,
        }
    }
}
