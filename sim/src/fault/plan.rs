//! A plan is a list of timed faults, and shrinking drops or weakens its entries. Plans are written
//! and read as JSON (`sim/REFERENCE.md`).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Fault, MILD_PAUSE_MAX, Quality, text};
use crate::base::time::SimTime;

/// A fault with its start and end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "text::TimedText", into = "text::TimedText")]
pub struct Timed {
    /// The time at which the fault begins.
    pub at: SimTime,
    /// The time at which the fault ends. [`SimTime::NEVER`] means never, and then the affected
    /// nodes need not converge.
    pub until: SimTime,
    /// The fault to apply.
    pub fault: Fault,
}

/// The faults of one simulated run, each with its start and end.
///
/// If a fault never ends and can keep nodes apart, the simulator does not check that the views
/// converge. So the run can pass although the views stay different.
///
/// The command-line program reads a plan, or a `tape.json`, of at most 128 MiB.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The faults, in no order.
    pub faults: Vec<Timed>,
}

impl Timed {
    /// Returns whether the fault corrupts datagrams: see [`Plan::forges`].
    pub(crate) fn forges(&self) -> bool {
        self.fault.family() == "corrupt"
    }

    fn is_endless(&self) -> bool {
        self.until == SimTime::NEVER
    }

    fn is_endless_between_nodes(&self) -> bool {
        self.is_endless() && self.fault.is_between_nodes()
    }
}

impl Plan {
    /// Adds a fault that begins at `at` and lasts for `span`.
    #[must_use]
    pub fn with(mut self, at: Duration, span: Duration, fault: Fault) -> Self {
        let at = SimTime::after(at);
        self.faults.push(Timed { at, until: at + span, fault });
        self
    }

    /// Returns whether the plan corrupts datagrams. A node without a key can then accept forged
    /// claims, so the rules of identity do not hold (§4.9).
    pub fn forges(&self) -> bool {
        self.faults.iter().any(Timed::forges)
    }

    /// Returns whether no fault of the plan can explain the death of a running member. A mild plan
    /// may have up to 5 % loss, short delays, duplicates, reordering, clock steps, and one pause of
    /// up to `MILD_PAUSE_MAX`.
    pub fn is_mild(&self) -> bool {
        let mut pauses = 0;
        self.faults.iter().all(|timed| match &timed.fault {
            Fault::FullPause(_) => {
                pauses += 1;
                pauses == 1 && timed.until.since(timed.at) <= MILD_PAUSE_MAX
            }
            fault => !fault.excuses_deaths(),
        })
    }

    /// Returns whether the plan has an endless fault that may make healthy nodes suspect each other
    /// at any time.
    pub fn disturbs_for_ever(&self) -> bool {
        self.parts_for_ever() || self.faults.iter().any(|timed| timed.is_endless_between_nodes())
    }

    /// Returns whether the plan has an endless fault that may keep healthy nodes apart. If so,
    /// views need not converge, and calls need not complete.
    pub fn parts_for_ever(&self) -> bool {
        self.faults.iter().any(|timed| {
            let is_between = timed.fault.is_between_nodes() || timed.fault.diverts_traffic();
            let slows = matches!(timed.fault, Fault::SlowReader { .. } | Fault::Clock { .. });
            let parts = timed.fault.excuses_deaths() || timed.fault.stops_streams();
            timed.is_endless() && (is_between || slows) && parts
        })
    }

    /// Returns whether the plan has an endless fault that may keep calls from completing, or
    /// connections from opening.
    pub fn breaks_calls_for_ever(&self) -> bool {
        let breaks_streams = |fault: &Fault| match fault {
            Fault::Link { quality, .. } => {
                quality.half_open > 0 || quality.reset > 0 || quality.proxy
            }
            _ => false,
        };
        let mut faults = self.faults.iter();
        self.parts_for_ever()
            || faults.any(|timed| timed.is_endless() && breaks_streams(&timed.fault))
    }

    /// Parses and validates a plan in JSON, for a cluster of `nodes` nodes.
    ///
    /// # Errors
    /// A message that says what is wrong with the plan, and where.
    pub fn parse(json: &str, nodes: usize) -> Result<Self, String> {
        let json = json.trim_start_matches('\u{feff}');
        let mut plan: Self = serde_json::from_str(json).map_err(|error| error.to_string())?;
        plan.settle(nodes)?;
        Ok(plan)
    }

    /// Validates the plan for a cluster of `nodes` nodes. Sorts and deduplicates its lists of
    /// nodes, as the rest of the crate expects.
    ///
    /// # Errors
    /// A message that names the first invalid fault, such as one with an unknown node, a cut with
    /// an empty side, or a period below 1 ms.
    pub fn settle(&mut self, nodes: usize) -> Result<(), String> {
        for (number, timed) in self.faults.iter_mut().enumerate() {
            if let Err(reason) = timed.fault.validate(nodes) {
                let family = timed.fault.family();
                return Err(format!("fault {number}, {family}: {reason}"));
            }
            timed.fault.sort_sides();
        }
        Ok(())
    }
}

impl Fault {
    /// Checks that the fault can happen in a cluster of `nodes` nodes. The error is the reason why
    /// it cannot.
    fn validate(&self, nodes: usize) -> Result<(), String> {
        let (from, to) = self.sides();
        if let Some(node) = from.iter().chain(&to).find(|&&node| node as usize >= nodes) {
            return Err(format!("there is no node {node} among {nodes}, counted from 0"));
        }
        if let Some(reason) = self.wrong() {
            return Err(reason.into());
        }

        let reason = match *self {
            Self::Cut { .. } | Self::Flap { .. } if from.is_empty() || to.is_empty() => {
                "a cut needs nodes on both sides"
            }
            Self::Flap { every, .. } if every < Duration::from_millis(1) => {
                "`every` is less than 1ms"
            }
            Self::Link { quality: Quality { bandwidth: Some(0), .. }, .. } => {
                "a bandwidth of 0 is a cut"
            }
            _ => return Ok(()),
        };
        Err(reason.into())
    }

    /// Sorts and deduplicates both sides of a fault between nodes.
    pub(crate) fn sort_sides(&mut self) {
        if let Self::Link { from, to, .. }
        | Self::Cut { from, to, .. }
        | Self::Flap { from, to, .. } = self
        {
            for side in [from, to] {
                side.sort_unstable();
                side.dedup();
            }
        }
    }
}
