//! The oracle that requires a suspicion of the minimum length before each death (`docs/protocol.md`
//! §4.5).

use std::collections::{BTreeMap, BTreeSet};

use chinwag_core::membership::{Cause, Config, Event, Member, State};
use chinwag_core::time::Instant;

use super::{Check, ensure};

/// The oracle for the length of suspicions. It holds the start of each open suspicion, by the
/// suspecting node's clock.
#[derive(Debug)]
pub struct Suspicions {
    least: std::time::Duration,
    forges: bool,
    /// Whether nodes may go into quarantine (§4.16.4).
    may_quarantine: bool,
    since: BTreeMap<(u32, u64), (u64, Instant)>,
    /// The nodes in quarantine. They accept reported deaths without a suspicion (§4.16.3).
    quarantined: BTreeSet<u32>,
}

impl Suspicions {
    /// Creates the oracle with no open suspicions. With `forges`, payloads can be forged, so a
    /// death needs no suspicion.
    pub fn new(config: &Config, forges: bool) -> Self {
        Self {
            least: config.suspicion_min(),
            forges,
            may_quarantine: config.quarantine,
            since: BTreeMap::new(),
            quarantined: BTreeSet::new(),
        }
    }

    /// Checks an event that `observer` emits when its own clock reads `now`.
    ///
    /// # Errors
    /// `suspicion_time` if a member is declared dead before the minimum suspicion time;
    /// `self_is_alive` if `observer` enters quarantine although quarantine is off.
    pub fn event(&mut self, observer: u32, now: Instant, event: &Event) -> Check {
        let of = |member: &Member| (observer, member.id.get());
        match event {
            // If a member is already suspect when it joins the view, its suspicion starts then.
            Event::Suspected(member) | Event::Joined(member) if member.state == State::Suspect => {
                self.since.insert(of(member), (member.epoch.get(), now));
            }
            Event::Joined(member) | Event::Recovered(member) | Event::Left(member) => {
                self.since.remove(&of(member));
            }
            Event::Died(member) => {
                let since = self.since.remove(&of(member));
                // `docs/protocol.md` §4.14: no suspicion is needed if the member's next run has
                // replaced it, or its host refuses connections.
                let cause = member.death.as_ref().map(|death| death.cause);
                // §4.16: none is needed either if the member announces its own quarantine, or the
                // observer is in quarantine.
                let is_own_word = member.death.as_ref().is_some_and(|death| {
                    death.cause.is_quarantine() && death.observers == [member.id]
                });
                if self.quarantined.contains(&observer)
                    || (is_own_word && self.may_quarantine)
                    || matches!(cause, Some(Cause::Superseded | Cause::Refused))
                {
                    return Ok(());
                }
                let lasted = since
                    .filter(|since| since.0 == member.epoch.get())
                    .map(|(_, since)| now.since(since));
                let least = self.least;
                return ensure(
                    self.forges || lasted.is_some_and(|lasted| lasted >= least),
                    "suspicion_time",
                    || {
                        format!(
                            "host {observer} declares {} dead after a suspicion of {lasted:?}; the \
                                least is {least:?}",
                            member.id
                        )
                    },
                );
            }
            Event::Quarantined { cause } => {
                self.quarantined.insert(observer);
                return ensure(self.may_quarantine, "self_is_alive", || {
                    format!("host {observer} goes into quarantine ({cause}), which is off")
                });
            }
            Event::Readmitted => _ = self.quarantined.remove(&observer),
            _ => {}
        }
        Ok(())
    }

    /// Records that `node` has started a new process, and clears its suspicions and its quarantine.
    pub fn started(&mut self, node: u32) {
        self.since.retain(|&(observer, _), _| observer != node);
        self.quarantined.remove(&node);
    }
}
