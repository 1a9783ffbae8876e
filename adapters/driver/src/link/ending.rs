//! What the calls of a connection say when it ends, or is never made: which peer, at which address,
//! and the system's error.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Mutex;

use chinwag_core::rpc::{CloseReason, Code, Status};

use super::handle::{Link, State};
use crate::base::sync::lock;
use crate::base::warned::Warned;

/// Logs the end of a connection. `ended` is `None` if the connection was dropped while open.
pub(super) fn log_end(
    link: &Link,
    remote: Option<SocketAddr>,
    ended: Option<&CloseReason>,
    warned: &Mutex<Warned>,
) {
    // The panic may be the log's own, and a second one would abort the process.
    if std::thread::panicking() {
        return;
    }
    let is_mismatch =
        |it: &&CloseReason| matches!(it, CloseReason::Version { .. } | CloseReason::Format { .. });
    if let Some(reason) = ended.filter(is_mismatch).map(ToString::to_string) {
        let now = link.runtime.now().mono;
        let repeats = lock(warned).admit(now, &reason);
        if let Some(repeats) = repeats {
            let addr = remote.map(|addr| addr.to_string()).unwrap_or_default();
            return tracing::warn!(
                target: "chinwag::link",
                link = link.key, "cannot talk to the node at {addr}: {reason}{repeats}"
            );
        }
    }
    let (link, peer) = (link.key, link.peer().map(|peer| peer.id.get()));
    match ended {
        // Of a foreign cluster membership says so, once.
        Some(reason) => {
            tracing::debug!(target: "chinwag::link", link, ?peer, %reason, "connection closed");
        }
        None => tracing::debug!(target: "chinwag::link", link, ?peer, "connection dropped"),
    }
}

impl State {
    /// Has the failure of a call that this side ended name the peer and the system's error.
    pub(super) fn explain(&self, status: &mut Status, ending: Option<&CloseReason>) {
        if let Some(reason) = ending.filter(|reason| reason.to_string() == status.message) {
            status.message = self.end_text(reason);
        } else if status.code == Code::DeadlineExceeded && self.machine.peer().is_none() {
            status.message = match &self.trouble {
                Some(trouble) => format!("the deadline passed; {trouble}"),
                None => format!("the deadline passed before {} was connected", self.peer_text()),
            };
        }
    }

    /// Why the connection ended, with the name of the peer.
    pub(super) fn end_text(&self, reason: &CloseReason) -> String {
        match (reason, &self.trouble) {
            (CloseReason::Lost, Some(trouble)) => trouble.clone(),
            _ => format!("{}: {reason}", self.peer_text()),
        }
    }

    /// The peer's id and address, as far as they are known.
    fn peer_text(&self) -> String {
        let hello = self.machine.peer();
        let id = hello.map(|hello| hello.id).or_else(|| self.target?.id);
        let addr = self.target.map(|target| target.addr).or_else(|| Some(hello?.addr));
        match (id, addr) {
            (Some(id), Some(addr)) => format!("node {id} at {addr}"),
            (None, Some(addr)) => format!("the node at {addr}"),
            _ => "the peer".into(),
        }
    }

    /// Keeps why the stream was not made, or was lost, for the calls that end with it.
    pub(super) fn note_trouble(&mut self, error: &dyn fmt::Display) -> &str {
        let peer = self.peer_text();
        self.trouble.insert(match self.machine.peer() {
            None => format!("cannot connect to {peer}: {error}"),
            Some(_) => format!("the connection to {peer} was lost: {error}"),
        })
    }
}
