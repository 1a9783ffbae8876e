//! [`PeerTable`]: the results of a replica's probes, and the progress that they show.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::Code;
use chinwag::protocol::time::Instant;

use super::facts::{Facts, Follower};
use super::timers::Rule;
use crate::replicated::wire::{Activity, Ids, Position, ProbeAnswer};

/// The result of one probe.
pub(super) type ProbeReply = Result<ProbeAnswer, Code>;

/// One replica's knowledge of its peers.
#[derive(Default)]
pub(super) struct PeerTable {
    /// Each peer's reply in the latest round of each rule. The rounds differ in size and timeout,
    /// so a peer on a slow link can fail one and pass another.
    replies: BTreeMap<(u64, Rule), ProbeReply>,
    laggards: BTreeMap<u64, Laggard>,
}

impl PeerTable {
    /// Forgets the replies of the last round of `rule`.
    pub(super) fn begin_round(&mut self, rule: Rule) {
        self.replies.retain(|(_, asker), _| *asker != rule);
    }

    /// Records the reply of `id` to a probe of `rule`. The probe of any rule can show progress.
    pub(super) fn handle_reply(&mut self, now: Instant, rule: Rule, id: u64, reply: ProbeReply) {
        if let Ok(ProbeAnswer { run, activity: Some(activity), .. }) = reply
            && let Some(laggard) = self.laggards.get_mut(&id)
        {
            laggard.handle_activity(now, run, activity);
        }
        self.replies.insert((id, rule), reply);
    }

    /// Returns the replies in the latest round of `rule`, each with its peer.
    pub(super) fn replies(&self, rule: Rule) -> impl Iterator<Item = (u64, &ProbeReply)> {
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
    pub(super) fn answers(&self, rule: Rule, group: Option<u64>) -> BTreeMap<u64, ProbeAnswer> {
        let answers = self.replies(rule).filter_map(|(id, reply)| Some((id, reply.clone().ok()?)));
        answers.filter(|(_, answer)| answer.is_in(group)).collect()
    }

    /// Starts the clock of each follower that has new work, or has confirmed entries. Returns the
    /// others that lack entries.
    pub(super) fn update_laggards(&mut self, facts: &Facts) -> Ids {
        let unchanged = self.without_progress(facts, Duration::ZERO);
        self.laggards.retain(|id, _| unchanged.contains(id));

        for (&id, follower) in &facts.followers {
            if follower.lacks_entries {
                self.laggards.entry(id).or_insert(Laggard::new(follower, facts.now));
            }
        }
        unchanged
    }

    pub(super) fn forget_laggards(&mut self) {
        self.laggards.clear();
    }

    /// Returns the followers, also learners, that have lacked entries for `time` without progress.
    pub(super) fn without_progress(&self, facts: &Facts, time: Duration) -> Ids {
        let mut stuck = Ids::new();
        for (&id, laggard) in &self.laggards {
            if let Some(follower) = facts.followers.get(&id)
                && laggard.is_stuck_for(time, follower, facts.now)
            {
                stuck.insert(id);
            }
        }
        stuck
    }
}

/// A follower that lacks entries.
struct Laggard {
    /// The last entry that the follower had confirmed when it was seen to lack further ones.
    confirmed: Option<Position>,
    /// The follower's run, and the most that this run has reported since `confirmed`.
    activity: Option<(u64, Activity)>,
    /// The time of its last progress, or at which it was first seen to have work.
    since: Instant,
}

impl Laggard {
    const fn new(follower: &Follower, now: Instant) -> Self {
        Self { confirmed: follower.confirmed, activity: None, since: now }
    }

    /// Counts a part of a snapshot or a transaction as progress, although it confirms no entry.
    fn handle_activity(&mut self, now: Instant, run: u64, activity: Activity) {
        match &mut self.activity {
            Some((known_run, most)) if *known_run == run => {
                // A transfer that begins again counts only once it gets further than before.
                if activity > *most {
                    *most = activity;
                    self.since = now;
                }
            }
            // The first report of a run shows no progress, since there is none to compare it with.
            _ => self.activity = Some((run, activity)),
        }
    }

    /// Returns whether `follower` has confirmed no further entry, and shown no progress for `time`.
    fn is_stuck_for(&self, time: Duration, follower: &Follower, now: Instant) -> bool {
        follower.confirmed == self.confirmed && now.since(self.since) >= time
    }
}
