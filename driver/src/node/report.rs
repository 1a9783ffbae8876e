//! Log messages for membership events. Operators rely on their targets and levels
//! (`docs/troubleshooting.md`).

use std::time::Duration;

use chinwag_core::id::NodeId;
use chinwag_core::membership::{Cause, Event, Member};

/// Logs `event` for an operator of the node `local`, which is in the cluster called `cluster`.
pub(super) fn report(local: NodeId, cluster: &str, event: &Event) {
    if let Some(member) = event.member() {
        return report_member(local, event, member);
    }

    match event {
        Event::Forgotten(id) => {
            tracing::debug!(target: "chinwag::node", %local, %id, "forgotten");
        }
        Event::Conflict { id, known, other } => tracing::error!(
            target: "chinwag::node",
            %local,
            "two live nodes have the id {id}, one at {known} and one at {other}: stop one of them, \
             or give it an id of its own"
        ),
        Event::Waiting { addr } => tracing::warn!(
            target: "chinwag::node",
            %local,
            "an earlier run of this node at {addr} is known to the cluster and does not answer: \
             this node is let in once that run is declared dead"
        ),
        Event::Evicted => tracing::error!(
            target: "chinwag::node",
            %local,
            "this node was put out of the cluster by another member: start it anew to join again"
        ),
        Event::CutOff => tracing::error!(
            target: "chinwag::node",
            %local,
            "this node is cut off: no member answers it, so check its network, and whether the \
             others run"
        ),
        Event::Reconnected => {
            tracing::info!(target: "chinwag::node", %local, "members answer this node again");
        }
        Event::DatagramsBlocked => tracing::warn!(
            target: "chinwag::node",
            %local,
            "UDP is blocked: members answer this node only over TCP, so it sends everything that \
             way; let UDP through to the port of every node, or set `Planes::StreamOnly`"
        ),
        Event::DatagramsRestored => {
            tracing::info!(target: "chinwag::node", %local, "UDP works again");
        }
        Event::Quarantined { cause } => tracing::error!(
            target: "chinwag::node",
            %local,
            %cause,
            "this node has taken itself out of the cluster, because packets between it and the \
             others get lost: check its network; it comes back by itself once that is well"
        ),
        Event::Readmitted => {
            tracing::info!(target: "chinwag::node", %local, "this node is a member again");
        }
        Event::Unreached { addr } => tracing::warn!(
            target: "chinwag::node",
            %local,
            "others cannot reach this node at {addr}, which it advertises: let UDP and TCP through \
             to that port, or say with `advertise` where they can"
        ),
        Event::Unreachable(member) => tracing::warn!(
            target: "chinwag::node",
            %local,
            id = %member.id,
            addr = %member.addr,
            "the member is alive and refuses connections: its listener has ended, or a firewall \
             between the two rejects them"
        ),
        Event::Isolated => tracing::warn!(
            target: "chinwag::node",
            %local,
            "the last other member is gone: check this node's network, and whether the others run"
        ),
        Event::ForeignCluster { from, cluster: theirs } => {
            report_foreigner(local, cluster, &from.to_string(), theirs.as_deref());
        }
        Event::Lost(count) => tracing::warn!(
            target: "chinwag::node",
            %local,
            "{count} events were dropped, because nobody read them in time"
        ),
        Event::LeaveCompleted { acked, needed } => {
            tracing::info!(target: "chinwag::node", %local, acked, needed, "this node has left");
        }
        Event::Broadcast { from, payload, .. } | Event::Message { from, payload } => {
            let len = payload.len();
            tracing::trace!(target: "chinwag::node", %local, %from, len, "payload");
        }
        _ => {}
    }
}

/// Logs an event that changed one member. `member` is its record after the change.
fn report_member(local: NodeId, event: &Event, member: &Member) {
    let id = member.id;
    let epoch = member.epoch;
    let addr = member.addr;
    let name = Some(member.name()).filter(|name| !name.is_empty());

    match event {
        Event::Joined(_) => {
            tracing::info!(target: "chinwag::node", %local, %id, name, %epoch, %addr, "joined");
        }
        Event::Suspected(_) => {
            tracing::info!(target: "chinwag::node", %local, %id, name, "suspected");
        }
        Event::Recovered(_) => {
            tracing::info!(target: "chinwag::node", %local, %id, name, "recovered");
        }
        Event::Died(_) => {
            let death = member.death.as_deref();
            let cause = death.map_or(Cause::Silence, |death| death.cause);
            let observers = death.map(|death| &death.observers[..]).unwrap_or_default();
            let observers = observers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");

            if cause == Cause::Superseded {
                // The member has restarted and is running, so this is no warning.
                tracing::info!(target: "chinwag::node", %local, %id, name, %epoch, %cause, "died");
            } else {
                tracing::warn!(
                    target: "chinwag::node", %local, %id, name, %epoch, %cause, observers, "died"
                );
            }
        }
        Event::Left(_) => {
            tracing::info!(target: "chinwag::node", %local, %id, name, %epoch, "left");
        }
        _ => tracing::debug!(target: "chinwag::node", %local, %id, name, "updated"),
    }
}

/// Logs that the timestamps of `member` are `ahead` of this node's wall clock.
pub(super) fn report_clock(local: NodeId, member: NodeId, ahead: Duration) {
    tracing::warn!(
        target: "chinwag::node",
        %local,
        "the wall clock of member {member} is {:.1} s ahead of this node's, so its timestamps are \
         refused: check NTP on both hosts",
        ahead.as_secs_f64()
    );
}

fn report_foreigner(local: NodeId, ours: &str, from: &str, theirs: Option<&str>) {
    let theirs = match theirs {
        Some(name) => format!("in the cluster {name:?}"),
        None => "in another cluster".into(),
    };
    tracing::warn!(
        target: "chinwag::node",
        %local,
        "the node at {from} is {theirs} and this node in {ours:?}, so they ignore each other: give \
         both one cluster name, or take the address out of the seeds"
    );
}

#[cfg(test)]
mod tests {
    use chinwag_core::id::Epoch;
    use chinwag_core::membership::Death;

    use super::*;
    use crate::base::logged::logged;

    #[test]
    fn a_death_is_a_warning_unless_the_member_is_back() {
        for (cause, line) in [
            (Cause::Silence, "WARN died"),
            (Cause::Refused, "WARN died"),
            (Cause::Superseded, "INFO died"),
        ] {
            let mut member = Member::new(NodeId::new(2), Epoch::new(1), ([10, 0, 0, 2], 1).into());
            member.death = Some(Death::new(cause, []).into());
            let event = Event::Died(member);
            assert_eq!(logged(|| report(NodeId::new(1), "test", &event)), [line], "{cause}");
        }
    }
}
