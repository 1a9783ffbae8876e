//! Holds back the new calls and messages that would keep a leave from ending (`docs/protocol.md`
//! §5.9.5).
//!
//! They wait for the end of the leave, and fail then. If they failed at once, a task that retries
//! them would keep a core busy.

use chinwag_core::__driver::drain::Phase;
use chinwag_core::rpc::{Code, Status};

use super::target::Target;
use crate::base::runtime::{Alarm, Boxed};
use crate::life::leave::GuardKind;

impl Target {
    /// Returns whether a new call must wait. It must if the leaving node has finished its accepted
    /// work, unless a handler makes the call.
    #[inline(always)]
    pub(super) fn holds_back_calls(&self) -> bool {
        self.shared.node.life.leave.has_reached(Phase::Drained) && self.may_be_held_back()
    }

    /// Returns whether a new one-way message must wait because the node is leaving. The rule for
    /// calls applies. A message to this node itself would prolong the drain, so it also waits
    /// during the drain, unless a call's handler or a work guard's holder could need the message.
    #[inline(always)]
    pub(super) fn holds_back_messages(&self) -> bool {
        let node = &self.shared.node;
        // `OfHandler` guards do not count. The handler of each admitted message could take one,
        // which would admit further messages without end.
        let has_work_guard =
            || node.life.leave.with(|state| state.guards.latest(GuardKind::Work)).is_some();
        let prolongs_the_drain = || {
            node.is_at(self.peer)
                && !node.life.leave.has_reached(Phase::HandlersEnded)
                && !node.is_handling_calls()
                && !node.awaits_own_calls()
                && !has_work_guard()
        };
        node.life.leave.has_reached(Phase::Announced)
            && (node.life.leave.has_reached(Phase::Drained) || prolongs_the_drain())
            && self.may_be_held_back()
    }

    #[cold]
    fn may_be_held_back(&self) -> bool {
        let life = &self.shared.node.life;
        self.depth_now() == 0 && !life.has_reached_or_ended(Phase::Left)
    }

    /// Waits while `is_held_back` returns `true`. Fails if the leave ends, the node ends, or the
    /// call's deadline passes first.
    #[cold]
    #[inline(never)]
    pub(super) fn await_admission(
        &self,
        is_held_back: fn(&Self) -> bool,
    ) -> Boxed<'_, Result<(), Status>> {
        Box::pin(async move {
            let life = &self.shared.node.life;
            let runtime = &*self.shared.node.runtime;
            let now = runtime.now().mono;
            let until =
                self.deadline(now).into_iter().chain(life.leave.deadline()).min().unwrap_or(now);
            life.quick_results.extend().await;
            Alarm::new(runtime).race(until, life.leave.wait_until(|| !is_held_back(self))).await;
            if is_held_back(self) || life.leave.has_reached(Phase::Left) {
                Err(not_admitted())
            } else {
                Ok(())
            }
        })
    }

    /// Waits until a streaming call may be opened.
    pub(super) async fn admit_stream(&self) -> Result<(), Status> {
        if self.holds_back_calls() {
            self.await_admission(Self::holds_back_calls).await?;
        }
        Ok(())
    }
}

/// Returns the error of a call or message that was held back.
pub(super) fn not_admitted() -> Status {
    Status::unsent(Code::Unavailable, "this node is leaving, and begins no more calls")
}
