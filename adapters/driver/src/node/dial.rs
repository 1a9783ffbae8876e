//! Connections that are made to see whether they can be: all that counts is what becomes of the
//! attempt (`docs/protocol.md` §4.15.2).

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;

use chinwag_core::endpoint::Report;
use chinwag_core::membership::Dialed;
use chinwag_core::time::Instant;

use crate::base::limits::DIAL_TIMEOUT;
use crate::base::owned_task::OwnedTask;
use crate::base::runtime::Alarm;
use crate::base::state::NodeState;

/// Dials `addr`, and leaves in the inbox what came of it.
pub(super) fn spawn(node: &Arc<NodeState>, addr: SocketAddr, now: Instant) {
    // Plain, also where streams are encrypted: a host refuses before anybody says a word.
    let connecting = node.runtime.connect(addr);
    let mut alarm = Alarm::new(&*node.runtime);
    let (ends, owner) = (now + DIAL_TIMEOUT, node.clone());
    let dial = async move {
        let dialed = match alarm.race(ends, connecting).await {
            Some(Ok(_)) => Dialed::Connected,
            Some(Err(error)) => match error.kind() {
                ErrorKind::ConnectionRefused => Dialed::Refused,
                // It was accepted, and the listener closed before this task saw that.
                ErrorKind::ConnectionReset | ErrorKind::NotConnected => Dialed::Connected,
                _ => Dialed::Failed,
            },
            None => Dialed::Failed,
        };
        owner.inbox.report(Report::Probed(addr, dialed));
    };
    OwnedTask::spawn(node, Box::pin(dial));
}
