//! [`CallName`]: reports the end of a call to the simulator.

use std::fmt;

use chinwag_core::id::NodeId;
use chinwag_core::rpc::Status;

use crate::base::observer::{self, Observer};
use crate::call::outbound::OutboundRequest;

/// The description of a call in the simulator's report.
#[derive(Clone, Copy)]
pub(super) struct CallName {
    service: &'static str,
    method: &'static str,
    /// The called node, or `None` if a balanced call has found no member.
    peer: Option<NodeId>,
}

impl CallName {
    pub(super) const fn new(request: &OutboundRequest, peer: Option<NodeId>) -> Self {
        Self { service: request.service, method: request.method, peer }
    }

    /// Tells the simulator that the call has failed, if one runs.
    #[cold]
    pub(super) fn report_failure(self, status: &Status) {
        if let Some(observer) = observer::installed() {
            observer.report_failed_call(format_args!("calls {self}: {status}"));
        }
    }

    /// Awaits `call` and reports its failure. Lets `observer` stall the task before it sees an
    /// answer, as a busy runtime would.
    pub(super) async fn observe<T>(
        self,
        observer: &dyn Observer,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let answer = call.await.inspect_err(|status| self.report_failure(status))?;
        if let Some(stall) = observer.stall_answer(self.method) {
            stall.await;
        }
        Ok(answer)
    }
}

impl fmt::Display for CallName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.service, self.method)?;
        match self.peer {
            Some(peer) => write!(f, " on node {peer}"),
            None => Ok(()),
        }
    }
}
