//! Test connections, which check whether a member's port accepts or refuses a dial. They carry no
//! data (`docs/protocol.md` §4.15.2).

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;

use chinwag_core::endpoint::Report;
use chinwag_core::membership::Dialed;
use chinwag_core::time::Instant;

use crate::base::limits::DIAL_TIMEOUT;
use crate::base::runtime::Alarm;
use crate::life::owned_task::OwnedTask;
use crate::life::state::NodeState;

/// Spawns a task that test-dials `addr`, and posts the outcome (connected, refused or failed) to
/// the node task's inbox.
pub(super) fn spawn(node: &Arc<NodeState>, addr: SocketAddr, now: Instant) {
    // No TLS, even on an encrypted node: a host refuses a connection before any handshake.
    let connecting = node.runtime.connect(addr);
    let mut alarm = Alarm::new(&*node.runtime);
    let ends = now + DIAL_TIMEOUT;
    let owner = node.clone();

    let dial = async move {
        let dialed = match alarm.race(ends, connecting).await {
            Some(Ok(_)) => Dialed::Connected,
            Some(Err(error)) => match error.kind() {
                ErrorKind::ConnectionRefused => Dialed::Refused,
                // The host accepted the connection, but its listener closed before this task ran.
                ErrorKind::ConnectionReset | ErrorKind::NotConnected => Dialed::Connected,
                _ => Dialed::Failed,
            },
            // The dial has timed out, which is no refusal.
            None => Dialed::Failed,
        };
        owner.inbox.report(Report::Probed(addr, dialed));
    };

    OwnedTask::spawn(node, Box::pin(dial));
}
