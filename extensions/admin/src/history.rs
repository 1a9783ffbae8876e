//! [`History`]: a bounded log of a node's most recent membership events.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use chinwag::Event;
use chinwag::protocol::time::WallTime;

use crate::answers::SeenEvent;

/// The most events that the history keeps. They cover days in a quiet cluster, and take at most
/// about 200 KB.
const EVENTS_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub(crate) struct History {
    events: Mutex<VecDeque<SeenEvent>>,
}

impl History {
    /// Records `event` with the time `at`, and drops the oldest event if the history is full.
    /// Ignores broadcasts and messages, whose payloads belong to the application.
    pub(crate) fn add(&self, at: WallTime, event: &Event) {
        let (about, detail) = match event {
            Event::Broadcast { .. } | Event::Message { .. } => return,
            Event::Conflict { id, known, other } => {
                (Some(*id), format!("known at {known}, claimed by another node at {other}"))
            }
            // This event does not change the member list, so `Event::member` does not cover it.
            Event::Unreachable(member) => {
                (Some(member.id), format!("refuses connections at {}, and lives", member.addr))
            }
            Event::Forgotten(id) => (Some(*id), String::new()),
            Event::Quarantined { cause } => (None, cause.to_string()),
            Event::Waiting { addr } => (None, format!("an earlier run of this node was at {addr}")),
            Event::Unreached { addr } => (None, format!("others do not reach this node at {addr}")),
            Event::ForeignCluster { from, cluster } => (
                None,
                match cluster {
                    Some(name) => format!("a node of the cluster {name:?} at {from}"),
                    None => format!("a node at {from}"),
                },
            ),
            Event::Lost(count) => (None, format!("{count} events")),
            event => match event.member() {
                Some(member) => (
                    Some(member.id),
                    match &member.death {
                        Some(death) => death.to_string(),
                        None => format!("at {}", member.addr),
                    },
                ),
                None => (None, String::new()),
            },
        };
        let event = event.name().into();
        let about = about.map(|id| id.get());
        let mut events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        if events.len() == EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(SeenEvent { at_nanos: at.as_nanos(), event, about, detail });
    }

    /// Returns the recorded events, oldest first. If `about` is a member's id, returns only the
    /// events about that member.
    pub(crate) fn read(&self, about: Option<u64>) -> Vec<SeenEvent> {
        let events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        events.iter().filter(|event| about.is_none() || event.about == about).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use chinwag::Member;
    use chinwag::cluster::Epoch;

    use super::*;

    #[test]
    fn the_last_events_are_kept_in_order() {
        let history = History::default();
        for at in 0..EVENTS_MAX as u64 + 5 {
            let member = Member::new((at % 2).into(), Epoch::new(1), ([10, 0, 0, 1], 7).into());
            history.add(WallTime::from_nanos(at), &Event::Joined(member));
        }
        let all = history.read(None);
        assert_eq!((all.len(), all[0].at_nanos), (EVENTS_MAX, 5));
        assert!(all.is_sorted_by_key(|event| event.at_nanos));
        assert_eq!(history.read(Some(1)).len(), EVENTS_MAX / 2);
        assert!(history.read(Some(7)).is_empty());
    }

    #[test]
    fn a_member_that_refuses_connections_is_named() {
        let history = History::default();
        let member = Member::new(3.into(), Epoch::new(1), ([10, 0, 0, 1], 7).into());
        history.add(WallTime::from_nanos(5), &Event::Unreachable(member));
        assert_eq!(history.read(Some(3))[0].detail, "refuses connections at 10.0.0.1:7, and lives");
    }
}
