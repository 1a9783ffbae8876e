//! [`Guests`]: the built-in service that streams the member list to guests, which are programs that
//! call members without being one (`docs/protocol.md` §5.15).

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem::DropGuard;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::task::Poll;

use bytes::Bytes;
use chinwag_core::__driver::guest::{CHUNK_MEMBERS_MAX, changes, mark_isolated, whole};
use chinwag_core::membership::{Event, Member, State};
use chinwag_core::rpc::{Code, Status};

use crate::base::sync::lock;
use crate::life::watch::Watch;
use crate::link::stream_halves::{Incoming, Outgoing};
use crate::message::layouts::Layouts;
use crate::message::method::{Method, Never, Raw, Streaming};
use crate::serve::context::Context;
use crate::serve::service::{Methods, Service, StreamHandler};
use crate::shared::Shared;

/// The most streams of the member list on one connection with a guest's certificate. Each change of
/// a member is work for every stream. A `Guest` needs one, and another while it compares sources.
const STREAMS_MAX: usize = 8;

/// The built-in service that sends the member list and its changes to guests (non-member clients).
#[derive(Default)]
pub(crate) struct Guests {
    /// The number of streams on each connection with a guest's certificate, by its source address.
    streams: Mutex<BTreeMap<SocketAddr, usize>>,
}

impl Guests {
    /// Counts one stream of the connection `from`, until the returned guard is dropped.
    fn count_stream(&self, from: SocketAddr) -> Result<impl Drop, Status> {
        let mut streams = lock(&self.streams);
        let count = streams.entry(from).or_default();
        if *count >= STREAMS_MAX {
            let why = format!("this connection follows the members {STREAMS_MAX} times already");
            return Err(Status::new(Code::Overloaded, why));
        }

        *count += 1;
        Ok(DropGuard::new(from, move |from| {
            let mut streams = lock(&self.streams);
            if let Some(count @ 2..) = streams.remove(&from) {
                streams.insert(from, count - 1);
            }
        }))
    }
}

/// The streaming method that sends a guest the member list, then its changes.
/// [`chinwag_core::__driver::guest`] defines the chunks.
pub(crate) struct Follow;

impl Method for Follow {
    type Request = Raw;
    type Reply = Raw;
    const NAME: &'static str = "follow";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Streaming for Follow {
    type In = Never;
    type Out = Raw;
}

impl Service for Guests {
    const NAME: &'static str = "chinwag.guests";

    fn methods(methods: &mut Methods<Self>) {
        methods.add_stream::<Follow>();
    }
}

impl StreamHandler<Follow> for Guests {
    const IS_BACKGROUND: bool = true;
    const IS_OPEN_TO_GUESTS: bool = true;

    /// Streams the member list and its changes until the guest cancels or this node has left.
    async fn handle(
        &self,
        cx: &Context,
        _: Bytes,
        _: Incoming<Never>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<Raw, Status> {
        let caller = cx.caller();
        let counted = caller.proof.is_confined().then(|| self.count_stream(caller.addr));
        let _counted = counted.transpose()?;

        loop {
            let mut feed = GuestFeed::new(cx.shared());
            for chunk in whole(feed.watch.members(), cx.shared().node.runtime.now()) {
                outgoing.send(&feed.marked(chunk)).await?;
            }
            if feed.local.state == State::Left {
                // The `LeaveCompleted` event may be among the lost events, so do not wait for it.
                return Ok(Vec::new().into());
            }

            while let Some(changed) = feed.next().await {
                // A chunk without members still reports a change of this node's isolation. It is
                // left out if the stream ends anyway.
                if !changed.is_empty() || !feed.has_left {
                    outgoing.send(&feed.marked(changes(&changed))).await?;
                }
                if feed.has_left {
                    return Ok(Vec::new().into());
                }
            }
            // The guest was too slow and events were lost, so send the whole list again.
        }
    }
}

/// The source of the membership changes to send to one guest (non-member client).
struct GuestFeed<'a> {
    shared: &'a Shared,
    watch: Watch,
    local: Member,
    /// Whether this node is joining or cut off.
    is_isolated: bool,
    /// Whether this node's leave is complete. The other members then know of it, so the next member
    /// that the guest follows does not list this node as alive.
    has_left: bool,
}

impl<'a> GuestFeed<'a> {
    fn new(shared: &'a Shared) -> Self {
        let watch = shared.view.watch();
        let local = watch.members().local().clone();
        Self { shared, watch, local, is_isolated: is_isolated(shared), has_left: false }
    }

    fn marked(&self, mut chunk: Vec<u8>) -> Raw {
        if self.is_isolated {
            mark_isolated(&mut chunk);
        }
        chunk.into()
    }

    /// Waits for changes, and returns the current records of the changed members. Returns `None` if
    /// events were lost. The list is empty only if this node has left, or if its isolation has
    /// begun or ended.
    async fn next(&mut self) -> Option<Vec<Member>> {
        let mut changed = Vec::new();
        poll_fn(|cx| {
            // Leave room in the chunk for this node's own record.
            while changed.len() < CHUNK_MEMBERS_MAX - 1 {
                match self.watch.poll_next(cx) {
                    Poll::Ready(Some(Event::Lost(_))) => return Poll::Ready(None),
                    Poll::Ready(Some(Event::LeaveCompleted { .. })) => self.has_left = true,
                    Poll::Ready(Some(event)) => changed.extend(event.member().cloned()),
                    // If the node shuts down, this handler is dropped, so it can stay pending.
                    Poll::Ready(None) | Poll::Pending => break,
                }
            }

            // No event reports a change of this node itself, so compare its record. The watch wakes
            // this task for every new view.
            let members = self.shared.view.members();
            if *members.local() != self.local {
                self.local = members.local().clone();
                changed.push(self.local.clone());
            }

            let was_isolated = std::mem::replace(&mut self.is_isolated, is_isolated(self.shared));
            let has_news = !changed.is_empty() || self.has_left || was_isolated != self.is_isolated;
            if has_news { Poll::Ready(Some(())) } else { Poll::Pending }
        })
        .await
        .map(|()| changed)
    }
}

fn is_isolated(shared: &Shared) -> bool {
    shared.is_joining() || shared.is_cut_off()
}
