//! [`Ports`]: the streams of one connection, and which [`Port`] a chunk belongs to.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;

use chinwag_core::rpc::{Code, Held, Status, StreamRef};

use super::forward::Forward;
use crate::base::pipe::{Arrival, Pipe};
use crate::base::sync::lock;

/// One streaming call as its connection sees it.
#[derive(Default)]
pub(crate) struct Port {
    /// What the peer sends.
    pub(crate) incoming: Pipe,
    /// Who waits to send.
    pub(in crate::link) writer: Mutex<Option<Waker>>,
    /// How the call ended, for who still wants to send.
    pub(in crate::link) failure: Mutex<Option<Status>>,
    /// Ends of the stream that are left. When the last goes, so does what nobody can take any more.
    pub(in crate::link) ends: AtomicUsize,
    /// Where the call is, if it has moved from its first link.
    pub(in crate::link) forward: OnceLock<Forward>,
}

impl Port {
    /// The call has moved: a sender that waits has to try its new link.
    pub(super) fn moved(&self, forward: Forward, wakers: &mut Vec<Waker>) {
        self.forward.get_or_init(|| forward);
        wakers.extend(lock(&self.writer).take());
    }

    fn end(&self, status: Option<&Status>, wakers: &mut Vec<Waker>) {
        *lock(&self.failure) = status.cloned();
        self.incoming.end(status, wakers);
        wakers.extend(lock(&self.writer).take());
    }
}

/// Ports by the slots of their calls. Unary calls have none.
#[derive(Default)]
pub(in crate::link) struct Ports {
    ours: Slots,
    theirs: Slots,
    /// Of calls whose end is in the machine's queue while another call has their slot.
    displaced: BTreeMap<StreamRef, Arc<Port>>,
}

type Slots = Vec<Option<(StreamRef, Arc<Port>)>>;

impl Ports {
    fn place(&mut self, of: StreamRef) -> (&mut Slots, usize) {
        match of {
            StreamRef::Call(call) => (&mut self.ours, call.slot()),
            StreamRef::Inbound(id) => (&mut self.theirs, id.slot()),
        }
    }

    pub(in crate::link) fn open(&mut self, of: StreamRef, port: Arc<Port>) {
        let (table, slot) = self.place(of);
        if table.len() <= slot {
            table.resize(slot + 1, None);
        }
        let displaced = table[slot].replace((of, port));
        self.displaced.extend(displaced);
    }

    pub(in crate::link) fn get(&self, of: StreamRef) -> Option<&Arc<Port>> {
        let Self { ours, theirs, displaced } = self;
        let latest = match of {
            StreamRef::Call(call) => ours.get(call.slot()),
            StreamRef::Inbound(id) => theirs.get(id.slot()),
        };
        match latest {
            Some(Some((known, port))) if *known == of => Some(port),
            _ => displaced.get(&of),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ours.is_empty() && self.theirs.is_empty() && self.displaced.is_empty()
    }

    pub(super) fn remove(&mut self, of: StreamRef) -> Option<Arc<Port>> {
        let (table, slot) = self.place(of);
        let latest =
            table.get_mut(slot).and_then(|latest| latest.take_if(|(known, _)| *known == of));
        latest.map(|(_, port)| port).or_else(|| self.displaced.remove(&of))
    }

    /// The call is over. What came for a handler that never was is held by nobody: it is given
    /// back.
    #[must_use]
    pub(in crate::link) fn end(
        &mut self,
        of: StreamRef,
        status: Option<&Status>,
        wakers: &mut Vec<Waker>,
    ) -> Vec<Held> {
        let Some(port) = self.remove(of) else { return Vec::new() };
        port.end(status, wakers);
        // The caller's own end may be about to be made; its drop gives back what is left.
        let is_unclaimed =
            matches!(of, StreamRef::Inbound(_)) && port.ends.load(Ordering::SeqCst) == 0;
        if is_unclaimed { port.incoming.abandon() } else { Vec::new() }
    }

    /// The connection is over, and with it the peer's calls.
    pub(in crate::link) fn end_theirs(&mut self, wakers: &mut Vec<Waker>) {
        let lost = Status::new(Code::ConnectionLost, "the connection ended");
        self.theirs.drain(..).flatten().for_each(|(_, port)| port.end(Some(&lost), wakers));
        self.displaced.retain(|of, port| {
            let is_theirs = matches!(of, StreamRef::Inbound(_));
            if is_theirs {
                port.end(Some(&lost), wakers);
            }
            !is_theirs
        });
    }

    /// A chunk, to whom it belongs; or what it holds, if to nobody. Its bytes are the connection's
    /// own, so that they may be dropped here.
    pub(in crate::link) fn push(
        &mut self,
        of: StreamRef,
        arrival: Arrival,
        wakers: &mut Vec<Waker>,
    ) -> Result<(), Held> {
        match self.get(of) {
            Some(port) => port.incoming.push(arrival, wakers).map_err(|arrival| arrival.held),
            None => Err(arrival.held),
        }
    }

    pub(in crate::link) fn finished(&mut self, of: StreamRef, wakers: &mut Vec<Waker>) {
        if let Some(port) = self.get(of) {
            port.incoming.finish(wakers);
        }
    }

    pub(in crate::link) fn sendable(&mut self, of: StreamRef, wakers: &mut Vec<Waker>) {
        if let Some(port) = self.get(of) {
            wakers.extend(lock(&port.writer).take());
        }
    }
}
