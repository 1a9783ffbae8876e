//! Error messages for calls whose connection closed or was never made. They name the peer, its
//! address and the operating system's error.

use std::fmt;

use chinwag_core::rpc::{CloseReason, Code, Status};

use super::State;

impl State {
    /// Adds the peer and the socket error to the message of `status`, if the call failed because
    /// the connection closed (`ending`), or timed out before the connection was made.
    pub(in crate::link) fn explain(&self, status: &mut Status, ending: Option<&CloseReason>) {
        if let Some(reason) = ending.filter(|reason| reason.to_string() == status.message) {
            status.message = self.end_text(reason);
        } else if status.code == Code::DeadlineExceeded && self.machine.peer().is_none() {
            status.message = match &self.trouble {
                Some(trouble) => format!("the deadline passed; {trouble}"),
                None => format!("the deadline passed before {} was connected", self.peer_text()),
            };
        }
    }

    /// Returns an error message that names the peer and says why the connection closed.
    pub(in crate::link) fn end_text(&self, reason: &CloseReason) -> String {
        match (reason, &self.trouble) {
            (CloseReason::Lost, Some(trouble)) => trouble.clone(),
            _ => format!("{}: {reason}", self.peer_text()),
        }
    }

    /// Formats the peer's id and address for an error message, as far as they are known.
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

    /// Stores and returns a message that names the peer and the `error` with which the dial or the
    /// socket failed. The calls that fail as a result quote it.
    pub(in crate::link) fn note_trouble(&mut self, error: &dyn fmt::Display) -> &str {
        let peer = self.peer_text();
        self.trouble.insert(match self.machine.peer() {
            None => format!("cannot connect to {peer}: {error}"),
            Some(_) => format!("the connection to {peer} was lost: {error}"),
        })
    }
}
