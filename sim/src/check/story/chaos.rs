//! Turns a story's calls of `World::chaos` into numbered faults.

use super::StoryRun;
use super::faults::Origin;
use crate::base::host::HostId;
use crate::check::hosts::no_host;
use crate::check::outcome::SWARM_FIRST;
use crate::checker::{Check, Oracle, Violation, ensure};
use crate::fault::{Action, Chaos, FaultKind, Scheduled, swarm};

/// Whether a chaos can still decide the order of the hosts' first starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstStarts {
    Open,
    /// The starts are scheduled, or an earlier chaos may have ordered them.
    Fixed,
}

impl StoryRun<'_> {
    /// Draws the faults of the chaos that the story has asked for since the last call.
    pub(super) fn draw_chaos(&mut self, mut first_starts: FirstStarts) -> Check {
        for mut chaos in self.world.orders(|orders| std::mem::take(&mut orders.chaos)) {
            ensure(!chaos.kinds.is_empty(), Oracle::Test, || {
                "`Chaos::without` leaves no kind".into()
            })?;
            remove_impossible_kinds(&mut chaos)?;

            // The table of coverage tells a kind that never happened from one that was left out.
            for kind in &chaos.kinds {
                self.cluster.faults.begun.entry(*kind).or_default();
            }

            if first_starts == FirstStarts::Fixed {
                chaos.kinds.remove(&FaultKind::StartOrder);
            } else if chaos.kinds.contains(&FaultKind::StartOrder) {
                first_starts = FirstStarts::Fixed;
            }

            // Each call begins at a round number, so that its faults keep their numbers if
            // shrinking changes how many an earlier call draws.
            self.next_drawn_number = self.next_drawn_number.next_multiple_of(SWARM_FIRST);
            for fault in self.draw_plan(&chaos)? {
                if fault.action() == Action::LateStart {
                    self.add(fault, Origin::Drawn);
                } else {
                    self.held_faults.push(fault);
                }
            }
            self.release_faults();
        }
        Ok(())
    }

    fn draw_plan(&mut self, chaos: &Chaos) -> Result<Vec<Scheduled>, Violation> {
        let hosts = self.cluster.inspector().hosts_for(chaos);
        for host in chaos.exempt.iter().copied().map(HostId::new) {
            ensure(host.index() < hosts.count, Oracle::Test, || {
                format!("`Chaos::exempt`: {}", no_host(host, hosts.count))
            })?;
        }
        ensure(!hosts.targets.is_empty(), Oracle::Test, || {
            "`Chaos::exempt` leaves no host".into()
        })?;

        let loses_hosts = chaos.kinds.contains(&FaultKind::LostHost);
        ensure(!loses_hosts || self.cluster.processes.spare_hosts > 0, Oracle::Test, || {
            "`FaultKind::LostHost` needs replacements: call `World::spare_hosts`".into()
        })?;

        let call = self.chaos_calls;
        self.chaos_calls += 1;
        Ok(self
            .cluster
            .engine
            .with(|state| swarm::chaos::plan(&mut *state.env.random.choices, chaos, &hosts, call)))
    }

    /// Schedules the drawn faults from now on, unless the story waits for a cluster to form.
    pub(super) fn release_faults(&mut self) {
        if self.held_faults.is_empty() || self.world.orders(|orders| orders.is_forming) {
            return;
        }

        self.cluster.engine.with(|state| state.points.begin_chaos());
        let now = self.cluster.engine.now();
        for fault in std::mem::take(&mut self.held_faults) {
            self.add(fault.delayed_by(now.elapsed()), Origin::Drawn);
        }
    }
}

/// Removes the kinds whose effects the story has left out.
fn remove_impossible_kinds(chaos: &mut Chaos) -> Check {
    let allowed = chaos.kinds.clone();
    chaos.kinds.retain(|kind| kind.has_effect_among(&allowed));
    chaos.remove_unwanted_crashes();

    ensure(!chaos.kinds.is_empty(), Oracle::Test, || {
        format!(
            "a chaos has only {allowed:?}, without the kinds that their rustdoc asks for. For a \
             kind that crashes hosts, allow `Kill` or `PowerOff`, or name it in `Chaos::with`"
        )
    })
}
