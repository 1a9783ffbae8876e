//! [`search`]: asks a selector again and again, until it picks a member that can take a call.
//!
//! A *pick* is a member that the selector proposes. A call goes to a pick that it *avoids* for its
//! [`Fitness`] only as a last resort. The *substitutes* are the members that are not avoided.

use std::ops::ControlFlow::{self, Break, Continue};

use chinwag_core::id::NodeId;
use chinwag_core::select::{Consistency, Picks, Topology};

use super::fitness::Fitness;
use super::inputs::{Accepts, Choice, Dials, Wanted};
use super::selection::Selection;

/// The most times in a row that the selector is asked for a single member.
const TURNS_MAX: usize = 15;

/// Returns the selector's first choice that is `wanted`, is not in `passed`, and for which
/// `accepts` returns `true`. `picked` is the selector's first pick, if it has been asked already.
pub(super) fn search(
    selection: &Selection<'_>,
    picked: Option<NodeId>,
    passed: &[NodeId],
    wanted: Wanted,
    accepts: Accepts<'_>,
    dials: &mut Dials,
) -> Option<Choice> {
    let picked = picked.or_else(|| selection.pick())?;
    let mut search = Search {
        selection,
        passed,
        wanted,
        accepts,
        dials,
        seen: Picks::new(),
        last_resort: None,
        has_seen_silent: false,
    };
    search.run(picked).break_value().or(search.last_resort)
}

/// One search. Its methods break with the choice as soon as there is one.
struct Search<'a> {
    selection: &'a Selection<'a>,
    passed: &'a [NodeId],
    wanted: Wanted,
    accepts: Accepts<'a>,
    dials: &'a mut Dials,
    /// The picks that were not chosen.
    seen: Picks,
    /// The first of the best acceptable picks that are avoided.
    last_resort: Option<Choice>,
    has_seen_silent: bool,
}

impl Search<'_> {
    /// Considers `picked`, and then ever larger selections, until a pick is good enough.
    fn run(&mut self, picked: NodeId) -> ControlFlow<Choice> {
        let selection = self.selection;
        let all = &*selection.among.members;

        // Even in an outage the first pick is from all members. So a sick member gets its trial
        // call, and a healthy one keeps its own calls.
        self.consider(picked)?;
        self.seen.push(picked);

        // Finding the substitutes looks at every member, so use those of a recent call first.
        if selection.allows_ejection()
            && let Some(substitutes) = selection.among.recent_substitutes(selection.now.mono)
        {
            self.ask_for_few(&substitutes)?;
        }
        self.ask_for_few(all)?;

        // `All` has a fixed order, in which one member would stand in for all avoided ones.
        if selection.allows_ejection()
            && self.seen.iter().any(|id| selection.rule_out(*id, self.dials))
        {
            self.seen.clear();
            let substitutes = selection.find_substitutes(self.dials);
            self.ask_for_few(&substitutes)?;
        }

        self.ask(all, Consistency::All)
    }

    /// Asks for a single member as long as that yields new members, so that round-robin selection
    /// stays even. If a pick repeats, asks for two and three, because a selector with a fixed order
    /// always returns the same single member.
    fn ask_for_few(&mut self, on: &Topology) -> ControlFlow<Choice> {
        for _ in 0..TURNS_MAX {
            let seen_before = self.seen.len();
            self.ask(on, Consistency::One)?;
            if self.seen.len() == seen_before {
                self.ask(on, Consistency::Two)?;
                return self.ask(on, Consistency::Three);
            }
        }
        Continue(())
    }

    /// Asks the selector for `level` members of `on`, and considers those that are new.
    fn ask(&mut self, on: &Topology, level: Consistency) -> ControlFlow<Choice> {
        let mut picks = Picks::new();
        if self.selection.selector.select(on, level, &mut picks).is_ok() {
            picks.retain(|pick| !self.seen.contains(pick));
            picks.iter().try_for_each(|pick| self.consider(*pick))?;
            self.seen.extend_from_slice(&picks);
        }
        Continue(())
    }

    /// Chooses `pick` if the call accepts it and does not avoid it. Otherwise it may become the
    /// last resort.
    fn consider(&mut self, pick: NodeId) -> ControlFlow<Choice> {
        if self.passed.contains(&pick) || !(self.accepts)(pick, self.dials) {
            return Continue(());
        }

        let fitness = self.selection.fitness(pick);
        if self.wanted == Wanted::NoWorseThanOverloaded && fitness.is_worse_than_overloaded() {
            return Continue(());
        }

        // The call dials an unreachable member again, and then searches among the reachable ones.
        let choice = Choice { member: pick, fitness };
        if !fitness.is_avoided() || fitness == Fitness::Unreachable {
            return Break(choice);
        }

        // Further picks would advance the selector's rotation, which could then give every call to
        // the same member.
        if fitness == Fitness::Silent && !self.has_seen_silent {
            self.has_seen_silent = true;
            if self.are_all_silent() {
                return Break(choice);
            }
        }

        if self.last_resort.is_none_or(|best| fitness < best.fitness) {
            self.last_resort = Some(choice);
        }
        Continue(())
    }

    /// Returns whether the connections of all members outside `passed` are silent.
    fn are_all_silent(&self) -> bool {
        let Selection { among, routes, .. } = self.selection;
        let is_out = |id| self.passed.contains(&id) || routes.is_silent(id);
        // A whole data centre may be silent, so one member of each is asked first.
        let mut firsts = among.members.data_centers().filter_map(|(_, mut ids)| ids.next());
        firsts.all(is_out) && among.members.iter().all(is_out)
    }
}
