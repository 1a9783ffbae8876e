//! [`PeerTable`]: the results of a replica's probes, and the progress that they show.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::Code;
use chinwag::protocol::time::Instant;

use super::facts::Facts;
use super::timers::Rule;
use crate::replicated::wire::{Activity, Ids, Position, Standing};

/// The result of one probe.
pub(super) type Reply = Result<Standing, Code>;

/// One replica's knowledge of its peers.
#[derive(Default)]
pub(super) struct PeerTable {
    /// Each peer's reply in the latest round of each rule. The rounds differ in size and timeout,
    /// so a peer on a slow link can fail one and pass another.
    replies: BTreeMap<(u64, Rule), Reply>,
    laggards: BTreeMap<u64, Laggard>,
}

/// A follower that lacks entries.
struct Laggard {
    confirmed: Option<Position>,
    /// The follower's run, and the most that this run has reported since `confirmed`.
    activity: Option<(u64, Activity)>,
    /// The time of its last progress, or at which it was first seen to have work.
    since: Instant,
}

impl PeerTable {
    pub(super) fn begin_round(&mut self, rule: Rule) {
        self.replies.retain(|(_, asker), _| *asker != rule);
    }

    /// Counts a part of a snapshot or a transaction as progress, although it confirms no entry. A
    /// transfer that begins again counts only once it gets further than before.
    pub(super) fn handle_reply(&mut self, now: Instant, rule: Rule, id: u64, reply: Reply) {
        if let Ok(Standing { run, activity: Some(activity), .. }) = reply
            && let Some(laggard) = self.laggards.get_mut(&id)
        {
            match &mut laggard.activity {
                Some((known, most)) if *known == run && activity > *most => {
                    *most = activity;
                    laggard.since = now;
                }
                Some((known, _)) if *known == run => {}
                of_no_or_another_run => *of_no_or_another_run = Some((run, activity)),
            }
        }
        self.replies.insert((id, rule), reply);
    }

    pub(super) fn replies(&self, rule: Rule) -> impl Iterator<Item = (u64, &Reply)> {
        let of_rule = self.replies.iter().filter(move |((_, asker), _)| *asker == rule);
        of_rule.map(|((id, _), reply)| (*id, reply))
    }

    /// Returns whether the rule has probed `id`, with any result but a timeout or a lost
    /// connection. The keepalive ends a stopped connection before a long timeout does.
    pub(super) fn has_reached(&self, rule: Rule, id: u64) -> bool {
        let reply = self.replies.get(&(id, rule));
        !matches!(reply, None | Some(Err(Code::DeadlineExceeded | Code::ConnectionLost)))
    }

    /// Returns whether the rule has probed `id`, and has had no answer in time. A lost connection
    /// does not count, so that a follower's restart cannot pause a leader that still commits.
    pub(super) fn has_timed_out(&self, rule: Rule, id: u64) -> bool {
        matches!(self.replies.get(&(id, rule)), Some(Err(Code::DeadlineExceeded)))
    }

    /// Returns the answers of the replicas that may belong to `group`.
    pub(super) fn answers(&self, rule: Rule, group: Option<u64>) -> BTreeMap<u64, Standing> {
        let answers = self.replies(rule).filter_map(|(id, reply)| Some((id, reply.clone().ok()?)));
        answers.filter(|(_, it)| it.is_in(group)).collect()
    }

    /// Starts the clock of each follower that has new work, or has confirmed entries. Returns the
    /// others that lack entries.
    pub(super) fn update_laggards(&mut self, facts: &Facts) -> Ids {
        let unchanged = self.without_progress(facts, Duration::ZERO);
        self.laggards.retain(|id, _| unchanged.contains(id));
        for (id, it) in facts.followers.iter().filter(|(_, it)| it.lacks_entries) {
            let laggard = Laggard { confirmed: it.confirmed, activity: None, since: facts.now };
            self.laggards.entry(*id).or_insert(laggard);
        }
        unchanged
    }

    pub(super) fn forget_laggards(&mut self) {
        self.laggards.clear();
    }

    /// Returns the followers, also learners, that have lacked entries for `time` without progress.
    pub(super) fn without_progress(&self, facts: &Facts, time: Duration) -> Ids {
        let is_stuck = |(id, laggard): &(&u64, &Laggard)| {
            facts.followers.get(id).is_some_and(|it| it.confirmed == laggard.confirmed)
                && facts.now.since(laggard.since) >= time
        };
        self.laggards.iter().filter(is_stuck).map(|(id, _)| *id).collect()
    }
}
