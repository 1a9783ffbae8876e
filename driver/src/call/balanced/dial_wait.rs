//! [`DialWait`]: finds another member for an attempt whose chosen member is not connected.
//!
//! A call waits only briefly for a dial, and not at all if the last one was slow or has failed. It
//! then passes over that member. If no member can be connected to, it calls the most promising one.

use chinwag_core::__driver::endpoint::Reach;
use chinwag_core::id::NodeId;
use chinwag_core::select::Picks;
use chinwag_core::time::Instant;

use super::inputs::{Dials, Inputs};

/// The search for a member that can be connected to in time, for one attempt.
pub(super) struct DialWait {
    /// The member that the call would prefer.
    pub(super) member: NodeId,
    /// The time at which the call stops waiting for dials.
    pub(super) until: Instant,
    /// The members that were tried, or could not be connected to.
    passed: Picks,
    /// The member to call if none can be connected to: the first of the best reach, in the order
    /// connected, untried, slow, failed.
    fallback: (NodeId, Reach),
}

impl DialWait {
    /// Begins with `member`. The call does not turn to the members that it has `tried`.
    pub(super) fn new(member: NodeId, until: Instant, tried: Picks) -> Self {
        Self { member, until, passed: tried, fallback: (member, Reach::Failed) }
    }

    /// Replaces `member` with the next choice that is connected, or may be in time. Fails with the
    /// fallback if there is none.
    pub(super) fn pass_over(
        &mut self,
        now: Instant,
        inputs: &dyn Inputs,
        dials: &mut Dials,
    ) -> Result<(), NodeId> {
        let Self { member, until, passed, fallback } = self;
        let mut is_worth_trying = |member, dials: &mut Dials| {
            let Some(reach) = inputs.reach(member) else { return false };
            let (_, best_reach) = *fallback;
            if reach < best_reach {
                *fallback = (member, reach);
            }
            if reach == Reach::Connected {
                return true;
            }

            dials.push(member);
            reach == Reach::Untried && now < *until
        };

        // This member's dial may yet succeed, so it can become the fallback too.
        is_worth_trying(*member, dials);
        passed.push(*member);

        let next = inputs.choose_if(passed, &mut is_worth_trying, dials);
        let (fallback, _) = *fallback;
        *member = next.ok_or(fallback)?;
        Ok(())
    }
}
