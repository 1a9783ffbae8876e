//! [`Candidates`]: one set of members that the calls of a method choose from.
//!
//! Two questions of an outage need a pass over all members: whether any does better than a sick
//! one, and which are not sick. Each set caches its own answers, so that a call costs the same in a
//! cluster of any size, and one group does not displace the answers of another.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag_core::__driver::TopologyExt;
use chinwag_core::id::NodeId;
use chinwag_core::rpc::Priority;
use chinwag_core::select::Topology;
use chinwag_core::time::Instant;

use super::{Balancer, LackingMethod};
use crate::balance::rotation::Rotation;
use crate::base::sync::lock;

/// The time for which an answer is reused, for each member of its set. The passes thus take the
/// same share of the CPU at any size, and a small cluster's answers are nearly current.
const REUSE_PER_MEMBER: Duration = Duration::from_millis(1);

/// The longest time for which an answer is reused: half of the least wait for a trial call.
const REUSE_MAX: Duration = Duration::from_millis(500);

/// The state of one method's balanced calls to a cluster or group, without and with the local node.
#[derive(Debug, Default)]
pub(crate) struct CandidateSets {
    others: SetsByPriority,
    including_local: SetsByPriority,
}

/// Background calls avoid further members, so they have their own rotation and answers.
#[derive(Debug, Default)]
struct SetsByPriority {
    normal: Set,
    background: Set,
}

#[derive(Debug, Default)]
struct Set {
    rotation: Rotation,
    health: Mutex<Option<Cached<HealthSummary>>>,
    substitutes: Mutex<Option<Cached<Arc<Topology>>>>,
    /// The time at which a subscription has last found no server among these members.
    no_server_at: Mutex<Option<Instant>>,
}

/// The members that one call may choose from, with the caches of their set.
pub(crate) struct Candidates<'a> {
    /// The members, with the method's own round-robin cursors.
    pub(crate) members: Arc<Topology>,
    /// The members that have lacked the method, if there may be any.
    pub(crate) lacking: Option<LackingMethod<'a>>,
    priority: Priority,
    sets: &'a SetsByPriority,
    /// Another balancer whose sick members the call avoids too.
    other_balancer: Option<&'a Balancer>,
}

/// A summary of how well the members of a set could take the calls of a sick one.
#[derive(Clone, Copy, Debug)]
pub(super) struct HealthSummary {
    /// Whether any member can be expected to succeed.
    pub(super) has_healthy: bool,
    /// The time within which enough healthy members reply, or `None` if they are too few.
    pub(super) reply_time: Option<Duration>,
}

#[derive(Debug)]
struct Cached<T> {
    value: T,
    /// The version of the view from which `value` was derived.
    version: u64,
    /// The value of [`Candidates::finds`] at that time.
    finds: Option<u64>,
    expires_at: Instant,
}

impl CandidateSets {
    /// Returns the candidates in this `version` of the view. `all` returns the cluster or group,
    /// and is called only if the version is new.
    #[inline]
    pub(crate) fn of(
        &self,
        version: u64,
        includes_local: bool,
        priority: Priority,
        all: impl FnOnce() -> Arc<Topology>,
    ) -> Candidates<'_> {
        let sets = if includes_local { &self.including_local } else { &self.others };
        let members = sets.of(priority).rotation.of(version, |before| match includes_local {
            true => all().including_local(before),
            false => all().part(before, |_| true),
        });
        Candidates { members, lacking: None, priority, sets, other_balancer: None }
    }
}

impl SetsByPriority {
    #[inline]
    fn of(&self, priority: Priority) -> &Set {
        match priority {
            Priority::Normal => &self.normal,
            Priority::Background => &self.background,
        }
    }
}

impl Candidates<'_> {
    /// Returns the priority of the call.
    #[inline]
    pub(crate) fn priority(&self) -> Priority {
        self.priority
    }

    /// Returns the same members, with the health summary that the main balancer has made of them.
    pub(crate) fn for_main_balancer(&self) -> Self {
        Self { members: self.members.clone(), priority: Priority::Normal, ..*self }
    }

    /// Returns the same members, of which none is a substitute while `other` finds it sick. Two
    /// balancers could otherwise eject two members in favour of each other.
    pub(crate) fn judged_also_by<'a>(&'a self, other: &'a Balancer) -> Candidates<'a> {
        Candidates { members: self.members.clone(), other_balancer: Some(other), ..*self }
    }

    pub(super) fn is_sick_elsewhere(&self, now: Instant, member: NodeId) -> bool {
        self.other_balancer.is_some_and(|other| other.is_sick(now, member))
    }

    /// Returns whether `member` has lacked the method when it was last asked.
    #[inline]
    pub(crate) fn lacks(&self, member: NodeId) -> bool {
        self.lacking.is_some_and(|lacking| lacking.contains(member))
    }

    /// Returns the time at which a subscription has last found no server among these members.
    pub(crate) fn no_server_at(&self) -> Option<Instant> {
        *lock(&self.set().no_server_at)
    }

    pub(crate) fn note_no_server(&self, now: Instant) {
        *lock(&self.set().no_server_at) = Some(now);
    }

    pub(super) fn recent_health(&self, now: Instant) -> Option<HealthSummary> {
        self.recent(now, &self.set().health)
    }

    pub(super) fn set_health(&self, now: Instant, health: HealthSummary) {
        *lock(&self.set().health) = Some(self.cached(now, health));
    }

    /// Returns the last result of [`find_substitutes`](Self::find_substitutes), if it is recent.
    /// Its members may have fallen sick since.
    pub(crate) fn recent_substitutes(&self, now: Instant) -> Option<Arc<Topology>> {
        self.recent(now, &self.set().substitutes)
    }

    /// Returns the members that are not avoided. They continue the rotation of the last result, so
    /// that they share the calls evenly. `is_avoided` runs with no lock held.
    pub(crate) fn find_substitutes(
        &self,
        now: Instant,
        mut is_avoided: impl FnMut(NodeId) -> bool,
    ) -> Arc<Topology> {
        // With an old health summary, all members could be ejected in favour of each other.
        *lock(&self.sets.normal.health) = None;
        if self.priority == Priority::Background {
            *lock(&self.sets.background.health) = None;
        }

        let before = lock(&self.set().substitutes).as_ref().map(|cached| cached.value.clone());
        let found = Arc::new(self.members.part(before.as_deref(), |id| !is_avoided(id)));
        *lock(&self.set().substitutes) = Some(self.cached(now, found.clone()));
        found
    }

    fn set(&self) -> &Set {
        self.sets.of(self.priority)
    }

    fn recent<T: Clone>(&self, now: Instant, cache: &Mutex<Option<Cached<T>>>) -> Option<T> {
        let cache = lock(cache);
        let cached = cache.as_ref()?;
        let is_recent = cached.version == self.members.version()
            && cached.finds == self.finds()
            && now < cached.expires_at;
        is_recent.then(|| cached.value.clone())
    }

    fn cached<T>(&self, now: Instant, value: T) -> Cached<T> {
        let count = u32::try_from(self.members.len()).unwrap_or(u32::MAX);
        let expires_at = now + REUSE_MAX.min(REUSE_PER_MEMBER * count);
        Cached { value, version: self.members.version(), finds: self.finds(), expires_at }
    }

    /// Returns a value that changes when a member turns out to have the method after all. That
    /// member must get its share of a burst at once.
    fn finds(&self) -> Option<u64> {
        self.lacking.map(LackingMethod::finds)
    }
}
