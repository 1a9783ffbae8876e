//! Sends the *notices* of a new service: empty requests that tell the callers that this node has
//! refused to choose it again (`docs/protocol.md` §5.5.9).
//!
//! A notice is a hint, and is sent once. A caller that misses it finds the service by a check.

use std::sync::Arc;

use chinwag_core::__driver::drain::Phase;
use chinwag_core::endpoint::ConnectionId;
use chinwag_core::id::NodeId;
use chinwag_core::rpc::{Body, MethodName, Request};

use super::method_check::send_empty;
use crate::balance::balancer::CHECK_INTERVAL;
use crate::base::sync::{first_of, lock};
use crate::call::target::Target;
use crate::life::owned_task::OwnedTask;
use crate::link::call::Call;
use crate::serve::notices::{NOTICE_FINGERPRINT, NOTICE_METHOD};
use crate::serve::refused_callers::Recipient;
use crate::shared::Shared;

/// Tells this node's own balanced calls, and the callers that it has refused, of the new `service`.
pub(crate) fn announce(shared: &Arc<Shared>, service: &'static str) {
    shared.handle_notice(shared.node.runtime.now().mono, shared.node.id, service);

    let callers = lock(&shared.refused_callers).take(service);
    for caller in callers {
        OwnedTask::spawn(&shared.node, Box::pin(notify(shared.clone(), caller, service)));
    }
}

/// Sends a notice to `caller`. Gives up when this node begins to leave, because a leave waits for
/// open requests.
async fn notify(shared: Arc<Shared>, caller: Recipient, service: &'static str) {
    let leave = &shared.node.life.leave;
    let leaving = leave.wait_until(|| leave.has_reached(Phase::Begun));
    let sending = async {
        match caller {
            Recipient::Member(member) => notify_member(shared.clone(), member, service).await,
            Recipient::Guest(connection) => notify_guest(&shared, connection, service).await,
        }
    };
    first_of(leaving, sending).await;
}

/// Sends a notice to `member`, and dials it if necessary.
async fn notify_member(shared: Arc<Shared>, member: NodeId, service: &'static str) {
    // A member that makes calls has sent a check by then.
    let deadline = shared.node.runtime.now().mono + CHECK_INTERVAL;
    let caller = shared.next_caller();
    let target = Target::new(shared, member, caller);

    let name = MethodName { service, method: NOTICE_METHOD, fingerprint: NOTICE_FINGERPRINT };
    let _always_refused = send_empty(&target, name, Some(deadline)).await;
}

/// Sends a notice to the guest at the other end of `connection`, if that still takes calls.
async fn notify_guest(shared: &Shared, connection: ConnectionId, service: &str) {
    let Some(link) = shared.links.get(connection) else { return };
    let request = Request {
        deadline: Some(CHECK_INTERVAL),
        ..Request::new(service, NOTICE_METHOD, NOTICE_FINGERPRINT, Body::EMPTY)
    };

    let now = shared.node.runtime.now();
    if let Ok(begun) = link.begin(now, |machine| machine.request(now, request), None, None) {
        // Dropping the call would cancel it.
        let _always_refused = Call::new(link, begun).await;
    }
}
