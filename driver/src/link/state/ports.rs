//! [`Ports`]: the streaming calls of one connection. It routes each received chunk to its call's
//! [`Port`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;

use chinwag_core::rpc::{Code, Held, Status, StreamRef};
use chinwag_core::time::Instant;

use super::forward::Forward;
use crate::base::pipe::{Arrival, Pipe};
use crate::base::sync::lock;

/// The state of one streaming call that the connection shares with the stream's reader and writer.
#[derive(Default)]
pub(crate) struct Port {
    /// The chunks received from the peer and not yet read.
    pub(crate) incoming: Pipe,
    /// The time at which the call was opened, or its reader last took a chunk. Only a
    /// *download* has it: an outbound call without a deadline that only reads chunks.
    read_at: Option<Mutex<Instant>>,
    /// The waker of the task that waits for capacity to send a chunk.
    pub(in crate::link) writer: Mutex<Option<Waker>>,
    /// The status with which the call has failed. Later sends return it.
    pub(in crate::link) failure: Mutex<Option<Status>>,
    /// The number of live `RemoteEnd` handles. Dropping the last one discards the unread chunks.
    pub(in crate::link) ends: AtomicUsize,
    /// The call's current location, set if it has moved to another link.
    pub(in crate::link) forward: OnceLock<Forward>,
}

impl Port {
    /// Returns the port for a download that is opened `now`.
    pub(crate) fn of_download(now: Instant) -> Self {
        Self { read_at: Some(Mutex::new(now)), ..Self::default() }
    }

    /// Records that the reader has taken a chunk.
    pub(in crate::link) fn note_read(&self, now: Instant) {
        if let Some(read_at) = &self.read_at {
            *lock(read_at) = now;
        }
    }

    /// Returns the time at which a download was opened or last read. Returns `None` for other
    /// calls.
    pub(in crate::link) fn read_at(&self) -> Option<Instant> {
        self.read_at.as_ref().map(|read_at| *lock(read_at))
    }

    /// Records that the call has moved to another link, and adds a blocked sender's waker to
    /// `wakers`, so that it retries there.
    pub(super) fn moved(&self, forward: Forward, wakers: &mut Vec<Waker>) {
        self.forward.get_or_init(|| forward);
        wakers.extend(lock(&self.writer).take());
    }

    fn end(&self, of: StreamRef, status: Option<&Status>, wakers: &mut Vec<Waker>) {
        *lock(&self.failure) = status.cloned();
        match of {
            StreamRef::Call(_) => self.incoming.end(status, wakers),
            StreamRef::Inbound(_) => self.incoming.end_upload(status, wakers),
        }
        wakers.extend(lock(&self.writer).take());
    }
}

/// The `Port` of each streaming call on a connection, indexed by the call's slot in the state
/// machine. Calls without streams have none.
#[derive(Default)]
pub(in crate::link) struct Ports {
    ours: Slots,
    theirs: Slots,
    /// The ports of calls whose slot was reused while their final event is still queued in the
    /// state machine.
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

    /// Returns this node's open downloads: outbound calls without a deadline that only read
    /// chunks.
    pub(in crate::link) fn downloads(&self) -> impl Iterator<Item = &(StreamRef, Arc<Port>)> {
        self.ours.iter().flatten().filter(|(_, port)| port.read_at.is_some())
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

    /// Removes the `Port` of a finished call, and ends its stream. If the call is inbound and no
    /// handler holds the stream, also discards the unread chunks. Returns the receive credit of the
    /// discarded chunks, which the caller of this function must release.
    #[must_use]
    pub(in crate::link) fn end(
        &mut self,
        of: StreamRef,
        status: Option<&Status>,
        wakers: &mut Vec<Waker>,
    ) -> Vec<Held> {
        let Some(port) = self.remove(of) else { return Vec::new() };
        port.end(of, status, wakers);
        // The chunks of an outbound call are kept, because its `RemoteEnd` may not have been
        // created yet. Dropping that `RemoteEnd` releases them.
        let is_unclaimed =
            matches!(of, StreamRef::Inbound(_)) && port.ends.load(Ordering::SeqCst) == 0;
        if is_unclaimed { port.incoming.abandon() } else { Vec::new() }
    }

    /// Ends the streams of all the peer's calls with `ConnectionLost`, because the connection has
    /// closed.
    pub(in crate::link) fn end_theirs(&mut self, wakers: &mut Vec<Waker>) {
        let lost = Status::new(Code::ConnectionLost, "the connection ended");
        self.theirs.drain(..).flatten().for_each(|(of, port)| port.end(of, Some(&lost), wakers));
        self.displaced.retain(|of, port| {
            let is_theirs = matches!(of, StreamRef::Inbound(_));
            if is_theirs {
                port.end(*of, Some(&lost), wakers);
            }
            !is_theirs
        });
    }

    /// Queues a received chunk for the reader of stream `of`. If the stream is gone or no longer
    /// read, returns the chunk's credit for the caller to release. The chunk is not a user's
    /// buffer, so dropping it under the lock is safe.
    pub(in crate::link) fn push(
        &mut self,
        now: Instant,
        of: StreamRef,
        arrival: Arrival,
        wakers: &mut Vec<Waker>,
    ) -> Result<(), Held> {
        let Some(port) = self.get(of) else { return Err(arrival.held) };
        let wakers_before = wakers.len();
        port.incoming.push(arrival, wakers).map_err(|arrival| arrival.held)?;

        // If a reader was waiting, count the chunk as read now. Otherwise a leave could cancel the
        // stream as idle before the woken reader runs.
        if wakers.len() > wakers_before {
            port.note_read(now);
        }
        Ok(())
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
