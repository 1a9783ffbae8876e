//! Logging of the end of a connection.

use std::net::SocketAddr;
use std::sync::Mutex;

use chinwag_core::rpc::CloseReason;

use crate::base::sync::lock;
use crate::base::warned::Warned;
use crate::link::handle::Link;

/// Logs the end of a connection: a rate-limited warning if the peer's build does not fit this one,
/// otherwise a debug line. `ended` is `None` if the connection was dropped while open.
pub(super) fn log_end(
    link: &Link,
    remote: Option<SocketAddr>,
    ended: Option<&CloseReason>,
    warned: &Mutex<Warned>,
) {
    // The logger may have caused the panic, and a second panic would abort the process.
    if std::thread::panicking() {
        return;
    }

    if let Some(reason) = ended
        && let Some(subject) = subject_of_warning(link, remote, reason)
    {
        let now = link.runtime.now().mono;
        let repeats = lock(warned).admit(now, &subject);
        if let Some(repeats) = repeats {
            let addr = remote.map(|addr| addr.to_string()).unwrap_or_default();
            return tracing::warn!(
                target: "chinwag::link",
                link = link.key, "cannot talk to the node at {addr}: {reason}{repeats}"
            );
        }
    }

    // A mismatch whose warning the rate limit has suppressed gets a debug line too.
    let peer = link.peer().map(|peer| peer.id.get());
    let link = link.key;
    match ended {
        // No warning for a foreign cluster: membership logs that once.
        Some(reason) => {
            tracing::debug!(target: "chinwag::link", link, ?peer, %reason, "connection closed");
        }
        None => tracing::debug!(target: "chinwag::link", link, ?peer, "connection dropped"),
    }
}

/// Returns the text by which warnings about this end of a connection are rate-limited, or `None` if
/// it needs no warning.
fn subject_of_warning(
    link: &Link,
    remote: Option<SocketAddr>,
    reason: &CloseReason,
) -> Option<String> {
    // The holder of a guest's certificate could invent reasons, and so hide those of members.
    if link.proof().is_confined() {
        return None;
    }

    match (reason, link.target) {
        (CloseReason::Version { .. } | CloseReason::Format { .. }, _) => Some(reason.to_string()),
        // Each old node has to be upgraded, so each gets a warning of its own.
        (CloseReason::TooOld, Some(target)) => Some(format!("too old at {}", target.addr)),
        // A dialler's port changes with each connection.
        (CloseReason::TooOld, None) => {
            Some(format!("too old on {:?}", remote.map(|addr| addr.ip())))
        }
        _ => None,
    }
}
