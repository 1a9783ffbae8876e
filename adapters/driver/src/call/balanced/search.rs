//! [`search`]: asks a selector again and again, until it picks a member that can take a call.
//!
//! A *pick* is a member that the selector proposes. A call *avoids* a pick that is ejected as sick,
//! has lacked the method, has a silent connection, or is this node during its leave. It goes to
//! such a member only as a last resort. The *substitutes* are the members that are not ejected,
//! silent or unreachable, and have not lacked the method.

use std::ops::ControlFlow::{self, Break, Continue};

use chinwag_core::id::NodeId;
use chinwag_core::select::{Consistency, Picks, Topology};

use super::selection::Selection;

/// The most times in a row that the selector is asked for a single member.
const TURNS_MAX: usize = 15;

pub(super) enum Choice {
    Healthy(NodeId),
    /// A member that has lacked the method, because no better one is left.
    Lacking(NodeId),
    /// An ejected member, this node during its leave, or a member whose connection is silent.
    Sick(NodeId),
}

impl Choice {
    pub(super) fn member(self) -> NodeId {
        let (Self::Healthy(member) | Self::Lacking(member) | Self::Sick(member)) = self;
        member
    }
}

/// Returns the selector's first choice that is not in `passed`, and for which `accepts` returns
/// `true`. `picked` is the selector's first pick, if it has been asked already.
pub(super) fn search(
    selection: &Selection<'_>,
    picked: Option<NodeId>,
    passed: &[NodeId],
    accepts: &mut dyn FnMut(NodeId) -> bool,
) -> Option<Choice> {
    let picked = picked.or_else(|| selection.pick())?;
    let mut search = Search {
        selection,
        passed,
        accepts,
        seen: Picks::new(),
        ejected: None,
        lacking: None,
        leaving: None,
        silent: None,
    };
    search.run(picked).break_value().or_else(|| search.last_resort())
}

/// One search. Its methods break with the choice as soon as there is one.
struct Search<'a> {
    selection: &'a Selection<'a>,
    passed: &'a [NodeId],
    accepts: &'a mut dyn FnMut(NodeId) -> bool,
    /// The picks that were not chosen.
    seen: Picks,
    /// The first acceptable pick that is ejected.
    ejected: Option<NodeId>,
    /// The first acceptable pick that has lacked the method.
    lacking: Option<NodeId>,
    /// This node, if it is acceptable but avoided as leaving.
    leaving: Option<NodeId>,
    /// The first acceptable pick whose connection is silent.
    silent: Option<NodeId>,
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
        if selection.allows_ejection() && self.seen.iter().any(|id| selection.avoids(*id)) {
            self.seen.clear();
            self.ask_for_few(&selection.find_substitutes())?;
        }

        self.ask(all, Consistency::All)
    }

    /// Returns the best of the avoided picks. A silent member comes last, because it can hold the
    /// call until its deadline.
    fn last_resort(&self) -> Option<Choice> {
        let ejected = self.ejected.map(Choice::Sick);
        let lacking = self.lacking.map(Choice::Lacking);
        let leaving = self.leaving.map(Choice::Sick);

        // The leaving node is better for a call that cannot afford to be refused by a member that
        // lacks the method.
        let answering =
            if self.selection.may_ask_again { lacking.or(leaving) } else { leaving.or(lacking) };
        ejected.or(answering).or(self.silent.map(Choice::Sick))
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

    /// Chooses `pick` if the call accepts it and does not avoid it. Remembers an avoided pick for
    /// [`Self::last_resort`].
    fn consider(&mut self, pick: NodeId) -> ControlFlow<Choice> {
        if self.passed.contains(&pick) || !(self.accepts)(pick) {
            return Continue(());
        }

        if self.selection.avoids_as_silent(pick) {
            // Further picks would advance the selector's rotation, which could then give every call
            // to the same member.
            if self.silent.is_none() && self.are_all_silent() {
                return Break(Choice::Sick(pick));
            }
            self.silent.get_or_insert(pick);
        } else if self.selection.avoids_as_lacking(pick) {
            self.lacking.get_or_insert(pick);
        } else if self.selection.avoids_as_leaving(pick) {
            self.leaving = Some(pick);
        } else if self.selection.ejects(pick) {
            self.ejected.get_or_insert(pick);
        } else {
            return Break(Choice::Healthy(pick));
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
