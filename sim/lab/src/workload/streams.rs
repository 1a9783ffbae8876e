//! The streaming calls of the workload: uploads, downloads and both at once, with slow readers,
//! handlers that answer early, and callers that give up.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chinwag::client::CallReader;
use chinwag::messages::{Body, Layouts, Method, Received, Streaming};
use chinwag::server::StreamHandler;
use chinwag::{Client, Context, Incoming, Node, Outgoing, Status, Timestamp, View};
use chinwag_sim::__internals::base::choices::Odds;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::checker::views::id;
use chinwag_sim::__internals::checker::{Oracle, ensure};
use futures_util::future::{join, select};

use super::{HURRY, Here, PATIENCE, User, Work, is_after};
use crate::checker::mutant::Defect;
use crate::ledger::Pieces;

/// The most chunks in one direction of a stream. At the largest chunk size they exceed any stream
/// window, so that the sender has to wait.
const CHUNKS_MAX: u32 = 40;
/// The base-2 logarithm of the longest padding of a chunk, in bytes.
const LEN_LOG_MAX: u32 = 17;
/// The bytes of the longest chunk: its padding, plus the rest of its archive.
const CHUNK_LEN_MAX: u32 = (1 << LEN_LOG_MAX) + 64;
/// The time that a slow reader sleeps before every fourth chunk.
const SLOW: Duration = Duration::from_millis(20);

/// The request of a streaming call. It tells the handler how to behave.
#[derive(Clone, Copy, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub(super) struct Talk {
    id: u64,
    /// The caller's raw HLC timestamp, taken before the call.
    stamp: u64,
    /// The number of chunks that the caller sends.
    into: u32,
    /// The number of chunks that the handler sends.
    out: u32,
    len: u32,
    /// The number of chunks after which the handler stops reading.
    enough: u32,
    is_slow: bool,
}

impl Talk {
    /// Returns how long after the call's end a slow caller may still be reading buffered chunks.
    fn own_pace(&self) -> Duration {
        if self.is_slow { SLOW * (CHUNKS_MAX / 4 + 1) } else { Duration::ZERO }
    }
}

/// The final reply of a streaming call.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub(super) struct StreamReply {
    id: u64,
    /// The handler's raw HLC timestamp, taken when it answers.
    stamp: u64,
    taken: u32,
}

/// One chunk of a stream: the call's id (`of`), its position, and padding derived from both.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub(super) struct Part {
    of: u64,
    number: u32,
    pad: Vec<u8>,
}

macro_rules! shapes {
    ($($name:ident, $wire:literal, $into:ty, $out:ty;)*) => {$(
        pub(super) struct $name;
        impl Method for $name {
            type Request = Talk;
            type Reply = StreamReply;
            const NAME: &'static str = $wire;
            const LAYOUTS: Layouts = Layouts::NONE;
        }
        impl Streaming for $name {
            type In = $into;
            type Out = $out;
            const CHUNK_LEN_MAX: u32 = CHUNK_LEN_MAX;
        }
        impl StreamHandler<$name> for Work {
            async fn handle(
                &self,
                cx: &Context,
                talk: View<Talk>,
                incoming: Incoming<$into>,
                outgoing: Outgoing<$out>,
            ) -> Result<StreamReply, Status> {
                self.0.talk(cx, &talk, incoming, outgoing).await
            }
        }
    )*};
}

shapes! {
    Upload, "upload", Part, chinwag::messages::Never;
    Download, "download", chinwag::messages::Never, Part;
    Chat, "chat", Part, Part;
}

/// The chunk type of one direction of a stream: `Part`, or `Never` if the direction is unused.
pub(super) trait Piece: Body<Received: Send> + Send + Sync {
    /// Builds chunk `number` of the call `talk`. Returns `None` if the direction is unused.
    fn make(talk: &Talk, number: u32) -> Option<Self>
    where
        Self: Sized;

    /// Returns the chunk's call id, its number, and whether its `len` bytes of padding are intact.
    fn read(received: &Received<Self>, len: u32) -> (u64, u32, bool)
    where
        Self: Sized;
}

impl Piece for Part {
    fn make(talk: &Talk, number: u32) -> Option<Self> {
        Some(Self { of: talk.id, number, pad: pad(talk.id, number, talk.len) })
    }

    fn read(received: &View<Self>, len: u32) -> (u64, u32, bool) {
        let of = received.of.to_native();
        let number = received.number.to_native();
        (of, number, received.pad.as_slice() == pad(of, number, len))
    }
}

impl Piece for chinwag::messages::Never {
    fn make(_: &Talk, _: u32) -> Option<Self> {
        None
    }

    fn read(received: &Self, _: u32) -> (u64, u32, bool) {
        match *received {}
    }
}

fn pad(of: u64, number: u32, len: u32) -> Vec<u8> {
    vec![u8::try_from((of + u64::from(number)) % 251).unwrap_or(0); len as usize]
}

/// A source of received chunks: `Incoming` at the handler, or `CallReader` at the caller.
trait Source: Send {
    type Of: Piece;
    fn take(&mut self) -> impl Future<Output = Option<Result<Received<Self::Of>, Status>>> + Send;
}

impl<B: Piece> Source for Incoming<B> {
    type Of = B;
    async fn take(&mut self) -> Option<Result<Received<B>, Status>> {
        self.next().await
    }
}

impl<M: Streaming<Out: Piece>> Source for CallReader<M> {
    type Of = M::Out;
    async fn take(&mut self) -> Option<Result<Received<M::Out>, Status>> {
        self.next().await
    }
}

/// Sends `count` chunks and finishes the stream. Returns early if the call ends.
async fn send_all<B: Piece>(outgoing: &mut Outgoing<B>, talk: &Talk, count: u32) {
    for number in 0..count {
        let Some(part) = B::make(talk, number) else { break };
        // The call's reply carries the reason for a failure.
        if outgoing.send(&part).await.is_err() {
            return;
        }
    }
    outgoing.finish();
}

/// Reads and checks chunks until the stream ends or `enough` chunks have been read.
async fn take_all<S: Source>(
    node: &Node,
    source: &mut S,
    talk: &Talk,
    enough: u32,
    pieces: &mut Pieces,
) -> Result<(), Status> {
    while pieces.taken() < enough {
        if talk.is_slow && pieces.taken().is_multiple_of(4) {
            node.sleep(SLOW).await;
        }

        let Some(next) = source.take().await else {
            pieces.are_all();
            break;
        };
        let (of, number, is_whole) = S::Of::read(&next?, talk.len);
        pieces.takes(of, number, is_whole);
    }
    Ok(())
}

impl Here {
    async fn talk<I: Piece, O: Piece>(
        &self,
        cx: &Context,
        asked: &View<Talk>,
        mut incoming: Incoming<I>,
        mut outgoing: Outgoing<O>,
    ) -> Result<StreamReply, Status> {
        let talk =
            rkyv::deserialize::<Talk, rkyv::rancor::Failure>(&**asked).expect("it has numbers");

        let ledger = &self.user.ledger;
        let _running = ledger.runs(talk.id, self.user.host, self.is_offered());
        let Some(node) = cx.node() else {
            return Err(Status::new(chinwag::Code::Internal, "no node"));
        };

        let made = Timestamp::from_raw(talk.stamp);
        ledger.note(ensure(made < cx.stamp(), Oracle::HlcCausality, || {
            format!("a stream that was opened after {made} carries {}", cx.stamp())
        }));
        ledger.reaches(talk.id, self.user.run_of(&node));
        if self.user.has(Defect::NeverAnswers) {
            std::future::pending::<()>().await;
        }

        let mut pieces = Pieces::new(ledger, talk.id, talk.into);
        let takes = take_all(&node, &mut incoming, &talk, talk.enough, &mut pieces);
        let ((), taken) = join(send_all(&mut outgoing, &talk, talk.out), takes).await;
        taken?;

        let stamp = node.clock().now().get();
        Ok(StreamReply { id: talk.id, stamp, taken: pieces.taken() })
    }
}

impl User {
    /// Spawns a streaming call to host `to`, with random parameters. `shape` 1 is an upload, 2 a
    /// download, and any other value streams both ways.
    pub(super) fn streams(&self, node: &Node, to: HostId, shape: u32, open: &Arc<()>) {
        let talk = self.draw_talk();
        let patience = match self.choose(14, Odds { per_million: 400_000, most: 2 }) {
            0 => Some(PATIENCE),
            1 => Some(HURRY),
            _ => None,
        };
        let gives_up = match self.choose(15, Odds { per_million: 150_000, most: 200 }) {
            0 => None,
            millis => Some(Duration::from_millis(millis.into())),
        };

        let user = self.clone();
        let on = node.clone();
        let held = open.clone();
        node.spawn(async move {
            let _held = held;
            let call = async {
                match shape {
                    1 => user.stream::<Upload>(&on, to, Talk { out: 0, ..talk }, patience).await,
                    2 => user.stream::<Download>(&on, to, Talk { into: 0, ..talk }, patience).await,
                    _ => user.stream::<Chat>(&on, to, talk, patience).await,
                }
            };
            match gives_up {
                Some(after) => unless_after(&on, after, call).await,
                None => call.await,
            }
        });
    }

    /// Draws the request of a streaming call. `stream` fills in its id and its stamp.
    fn draw_talk(&self) -> Talk {
        let count = 1 + self.choose(10, Odds::up_to(CHUNKS_MAX - 1));
        let len = match self.choose(11, Odds { per_million: 400_000, most: LEN_LOG_MAX }) {
            0 => 32,
            log => 1 << log,
        };
        let enough = match self.choose(12, Odds { per_million: 150_000, most: CHUNKS_MAX }) {
            0 => u32::MAX,
            enough => enough,
        };
        let is_slow = self.choose(13, Odds::chance(200_000)) > 0;

        Talk { id: 0, stamp: 0, into: count, out: count, len, enough, is_slow }
    }

    /// Makes one streaming call to host `to`, checks its deadline, and records it in the ledger.
    async fn stream<M>(&self, node: &Node, to: HostId, talk: Talk, patience: Option<Duration>)
    where
        M: Method<Request = Talk, Reply = StreamReply> + Streaming<In: Piece, Out: Piece>,
        Work: StreamHandler<M>,
    {
        let open_call = self.ledger.begin(self.host, to);
        let talk = Talk { id: open_call.id, stamp: node.clock().now().get(), ..talk };
        let deadline = patience.map(|patience| node.now().mono + patience);
        let pauses = self.pauses_so_far();

        let client = node.client::<Work>(id(to));
        let client = match deadline {
            Some(deadline) => client.until(deadline),
            None => client.without_timeout(),
        };
        let result = self.talk_to::<M>(node, &client, &talk).await;

        if let Some(deadline) = deadline {
            // A slow reader still reads buffered chunks after the call has ended, so allow for
            // that.
            let was_paused = self.pauses_so_far() != pauses;
            open_call.is_in_time(node.now().mono, deadline + talk.own_pace(), was_paused);
        }
        open_call.ends(result.as_ref().map(drop));
    }

    /// Opens the call, sends and reads its chunks at the same time, and checks its answer.
    async fn talk_to<M>(
        &self,
        node: &Node,
        client: &Client<Work>,
        talk: &Talk,
    ) -> Result<(), Status>
    where
        M: Method<Request = Talk, Reply = StreamReply> + Streaming<In: Piece, Out: Piece>,
        Work: StreamHandler<M>,
    {
        let begun = node.now().mono;
        let pauses = self.pauses_so_far();

        let (mut outgoing, mut reader) = client.request::<M>(talk).open().await?.split();
        let mut pieces = Pieces::new(&self.ledger, talk.id, talk.out);
        let takes = take_all(node, &mut reader, talk, u32::MAX, &mut pieces);
        let ((), taken) = join(send_all(&mut outgoing, talk, talk.into), takes).await;
        taken?;
        let answer = reader.reply().await?.body;

        let heard = Timestamp::from_raw(answer.stamp.to_native());
        // A slow reader that was also paused may find an answer as old as the call.
        let was_delayed = talk.is_slow && self.pauses_so_far() != pauses;
        let unread = if was_delayed { node.now().mono.since(begun) } else { talk.own_pace() };
        let ago = unread + self.stalled_for();
        self.ledger.note(is_after(node, heard, "the answer of a stream", ago));

        let of = answer.id.to_native();
        let took = answer.taken.to_native();
        let Talk { id, into, enough, .. } = *talk;
        let is_right = of == id && took == into.min(enough);
        self.ledger.note(ensure(is_right, Oracle::RpcAnswer, || {
            format!("call {id} of {into} chunks is answered with {of} and {took} chunks")
        }));
        Ok(())
    }
}

/// Runs `work`, and drops it if it has not finished within `after`.
pub(super) async fn unless_after(node: &Node, after: Duration, work: impl Future<Output = ()>) {
    select(pin!(node.sleep(after)), pin!(work)).await;
}
