//! The oracle that requires a suspicion of the minimum length before each death (`docs/protocol.md`
//! §4.5).

use std::collections::{BTreeMap, BTreeSet};

use chinwag_core::membership::{Cause, Config, Event, Member, State};
use chinwag_core::time::Instant;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::checker::{Check, Oracle, ensure};

/// The oracle for the length of suspicions. It holds the start of each open suspicion, by the
/// suspecting node's clock.
#[derive(Debug)]
pub(crate) struct Suspicions {
    least: std::time::Duration,
    forges: bool,
    /// Whether nodes may go into quarantine (§4.16.4).
    may_quarantine: bool,
    since: BTreeMap<(HostId, u64), (u64, Instant)>,
    /// The nodes in quarantine. They accept reported deaths without a suspicion (§4.16.3).
    quarantined: BTreeSet<HostId>,
}

impl Suspicions {
    /// Creates the oracle with no open suspicions. With `forges`, payloads can be forged, so a
    /// death needs no suspicion.
    pub(crate) fn new(config: &Config, forges: bool) -> Self {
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
    pub(crate) fn event(&mut self, observer: HostId, now: Instant, event: &Event) -> Check {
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
                if !self.needs_no_suspicion(observer, member) {
                    return self.check_length(observer, now, member, since);
                }
            }
            Event::Quarantined { cause } => {
                self.quarantined.insert(observer);
                return ensure(self.may_quarantine, Oracle::SelfIsAlive, || {
                    format!("host {observer} goes into quarantine ({cause}), which is off")
                });
            }
            Event::Readmitted => _ = self.quarantined.remove(&observer),
            _ => {}
        }
        Ok(())
    }

    /// Returns whether `observer` may declare `member` dead without suspecting it first.
    fn needs_no_suspicion(&self, observer: HostId, member: &Member) -> bool {
        // `docs/protocol.md` §4.16: a node in quarantine accepts reported deaths.
        if self.quarantined.contains(&observer) {
            return true;
        }
        let Some(death) = &member.death else { return false };

        // §4.16: the member has announced its own quarantine.
        let is_own_word = death.cause.is_quarantine() && death.observers == [member.id];
        if is_own_word && self.may_quarantine {
            return true;
        }

        // §4.14: the member's next run has replaced it, or its host refuses connections.
        matches!(death.cause, Cause::Superseded | Cause::Refused)
    }

    /// Checks that `observer` has suspected the dead `member` for long enough. `since` is the epoch
    /// and the start of its suspicion, if it had one.
    fn check_length(
        &self,
        observer: HostId,
        now: Instant,
        member: &Member,
        since: Option<(u64, Instant)>,
    ) -> Check {
        let lasted = match since {
            Some((epoch, since)) if epoch == member.epoch.get() => Some(now.since(since)),
            _ => None,
        };

        let least = self.least;
        let is_long_enough = lasted.is_some_and(|lasted| lasted >= least);
        ensure(self.forges || is_long_enough, Oracle::SuspicionTime, || {
            format!(
                "host {observer} declares {} dead after a suspicion of {lasted:?}; the least is \
                 {least:?}",
                member.id
            )
        })
    }

    /// Records that `node` has started a new process, and clears its suspicions and its quarantine.
    pub(crate) fn started(&mut self, node: HostId) {
        self.since.retain(|&(observer, _), _| observer != node);
        self.quarantined.remove(&node);
    }
}
