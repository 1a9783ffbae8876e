//! Items kept for programs written against earlier releases. The simulator does not use them.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use super::{DeclaredDeath, EVENT_NAMES, World};
use crate::base::choices::Tape;
use crate::checker::Violation;
use crate::checker::agreement::HostView as _;
use crate::checker::calm::Simulation;
use crate::checker::groups::groups;
use crate::checker::oracles::Oracles;
use crate::checker::views::id;

/// Another name of [`DeclaredDeath`].
#[deprecated(note = "use `DeclaredDeath`")]
pub type Burial = DeclaredDeath;

/// Another name of [`EVENT_NAMES`].
#[deprecated(note = "use `EVENT_NAMES`")]
pub const TOLD: [&str; 8] = EVENT_NAMES;

/// Lets older programs write `world.views` and `world.deaths`, although those fields now belong to
/// `Oracles`.
///
/// ```
/// use chinwag_sim::checker::{deaths::Deaths, views::Views};
///
/// fn fields(world: &mut chinwag_sim::world::World) -> (&Views, &Deaths) {
///     (&world.views, &world.deaths)
/// }
/// ```
impl Deref for World {
    type Target = Oracles;

    fn deref(&self) -> &Oracles {
        &self.oracles
    }
}

impl DerefMut for World {
    fn deref_mut(&mut self) -> &mut Oracles {
        &mut self.oracles
    }
}

impl World {
    /// Returns whether the plan has no fault.
    pub fn is_faultless(&self) -> bool {
        self.plan.faults.is_empty()
    }

    /// Returns whether the plan has a fault that corrupts datagrams.
    pub fn forges(&self) -> bool {
        self.plan.forges()
    }

    /// Returns whether the plan has an endless fault that may make healthy nodes suspect each
    /// other.
    pub fn disturbs_for_ever(&self) -> bool {
        self.plan.disturbs_for_ever()
    }

    /// Returns whether the plan has a fault that may partition nodes and never ends.
    pub fn parts_for_ever(&self) -> bool {
        self.plan.parts_for_ever()
    }

    /// Returns how often each family of faults has taken effect.
    pub fn applied(&self) -> BTreeMap<&'static str, u64> {
        self.network.applied_by_family()
    }

    /// Returns the highest awareness score of a healthy node.
    pub fn awareness_max(&self) -> u8 {
        Simulation::awareness_max(self)
    }

    /// Groups the healthy nodes: two are in one group if a chain of views connects them. Returns a
    /// single group if all have met.
    pub fn groups(&self) -> Vec<Vec<u32>> {
        let views = BTreeMap::from_iter(self.well_views());
        groups(&Vec::from_iter(views.keys().copied()), |a, b| {
            views[&a].member(id(b)).is_some_and(|seen| seen.epoch == views[&b].own().epoch)
        })
    }

    /// From now on, fails the run if one healthy node suspects another.
    pub fn rest(&mut self) {
        self.oracles.rests = true;
    }

    /// Adds the violation that ends the run to the trace.
    pub fn record_failure(&mut self, violation: &Violation) {
        self.trace.record(self.now, None, || violation.record());
    }

    /// Takes the most recent log lines of the run.
    pub fn take_story(&mut self) -> Vec<String> {
        std::mem::take(&mut self.oracles.story).into_lines()
    }

    /// Takes the tape: the run's random choices other than 0. Returns `None` if none is recorded.
    pub fn take_tape(&mut self) -> Option<Tape> {
        self.choices.take_tape()
    }

    /// Another name of [`World::applied`].
    #[deprecated(note = "use `applied`")]
    pub fn struck(&self) -> BTreeMap<&'static str, u64> {
        self.applied()
    }

    /// Another name of [`World::record_failure`].
    #[deprecated(note = "use `record_failure`")]
    pub fn tell_failure(&mut self, violation: &Violation) {
        self.record_failure(violation);
    }

    /// Another name of [`World::record_deaths`].
    #[deprecated(note = "use `record_deaths`")]
    pub fn record_burials(&mut self) {
        self.record_deaths();
    }

    /// Another name of [`World::take_deaths`].
    #[deprecated(note = "use `take_deaths`")]
    pub fn take_burials(&mut self) -> Vec<DeclaredDeath> {
        self.take_deaths()
    }
}
