//! [`Guests`]: the service of every node that tells guests who the members are (`docs/protocol.md`
//! §5.15).

use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use chinwag_core::guest::{CHUNK_MEMBERS_MAX, changes, whole_at};
use chinwag_core::membership::{Event, Member, State};
use chinwag_core::rpc::Status;

use crate::base::watch::{Board, Watch};
use crate::link::stream_halves::{Incoming, Outgoing};
use crate::message::method::{Method, Never, Raw, Streaming};
use crate::serve::context::Context;
use crate::serve::service::{Methods, Service, StreamHandler};

/// The service.
pub(crate) struct Guests;

/// The method: its chunks are those of [`chinwag_core::guest`].
pub(crate) struct Follow;

impl Method for Follow {
    type Request = Raw;
    type Reply = Raw;
    const NAME: &'static str = "follow";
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
    /// Runs until the guest goes, or this node leaves.
    async fn handle(
        &self,
        cx: &Context,
        _: Bytes,
        _: Incoming<Never>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<Raw, Status> {
        let board = &cx.shared().board;
        loop {
            let mut feed = GuestFeed::new(board);
            for chunk in whole_at(feed.watch.members(), cx.shared().node.runtime.now()) {
                outgoing.send(&chunk.into()).await?;
            }
            if feed.local.state == State::Left {
                // The end of the leave may be among the changes that were lost.
                return Ok(Vec::new().into());
            }
            while let Some(changed) = feed.next().await {
                if !changed.is_empty() {
                    outgoing.send(&changes(&changed).into()).await?;
                }
                if feed.has_left {
                    return Ok(Vec::new().into());
                }
            }
            // The guest was too slow, and changes were lost: it is sent everything again.
        }
    }
}

/// What one guest has been sent, and what is new since.
struct GuestFeed<'a> {
    board: &'a Board,
    watch: Watch,
    local: Member,
    /// This node has left, and the others know: the guest's next source does not call it alive.
    has_left: bool,
}

impl<'a> GuestFeed<'a> {
    fn new(board: &'a Board) -> Self {
        let watch = board.watch();
        let local = watch.members().local().clone();
        Self { board, watch, local, has_left: false }
    }

    /// The members that have changed, as they are now; `None` once changes were lost. There are
    /// none when this node has left.
    async fn next(&mut self) -> Option<Vec<Member>> {
        let mut changed = Vec::new();
        poll_fn(|cx| {
            while changed.len() < CHUNK_MEMBERS_MAX - 1 {
                match self.watch.poll_next(cx) {
                    Poll::Ready(Some(Event::Lost(_))) => return Poll::Ready(None),
                    Poll::Ready(Some(Event::LeaveCompleted { .. })) => self.has_left = true,
                    Poll::Ready(Some(event)) => changed.extend(event.member().cloned()),
                    // The node's end drops this handler.
                    Poll::Ready(None) | Poll::Pending => break,
                }
            }
            // No event is about this node itself. The watch wakes for every new view.
            let members = self.board.members();
            if *members.local() != self.local {
                self.local = members.local().clone();
                changed.push(self.local.clone());
            }
            if changed.is_empty() && !self.has_left { Poll::Pending } else { Poll::Ready(Some(())) }
        })
        .await
        .map(|()| changed)
    }
}
