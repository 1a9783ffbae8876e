//! The task that reads the stream from one run (process lifetime) of a member. It opens the stream,
//! moves it to new connections, and reopens it after failures.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chinwag::client::{CallReader, Replaced, StreamCall};
use chinwag::protocol::time::Instant;
use chinwag::{Code, Outgoing, Status};
use futures_lite::future::{or, yield_now};

use super::feeds::Feeds;
use super::protocol::{Effects, Protocol, Sink};
use super::server::Server;
use super::stream_token::StreamToken;
use super::wire::{Attach, Ending, Open, Probe};
use super::{Mesh, State};

/// The time limit for opening a stream and receiving its first chunk, including a dial and a
/// handshake.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The first delay before a failed stream is reopened. It doubles with each failure up to
/// [`PAUSE_MAX`], and random jitter shortens it by up to half.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The wait before each attempt to move a stream. If the member has closed the connection because
/// it leaves, this node usually knows that by then, and does not dial it.
const MOVE_PAUSE: Duration = Duration::from_millis(500);
/// The time for which a stream must keep failing before one warning is logged. A killed member is
/// removed sooner, so it causes no warning.
const WARN_AFTER: Duration = Duration::from_secs(3);

/// Reads the stream from the member that `token` names, and reopens it after failures. Returns
/// when the member finishes the stream, or `Feeds` invalidates the token.
pub(super) async fn read<P: Protocol>(mesh: Arc<Mesh<P>>, token: StreamToken) {
    let is_withdrawn = |state: &mut State<P>, _: &mut _| {
        if state.feeds.has(&token) { None } else { Some(()) }
    };
    let reader = StreamReader { mesh: &mesh, token: &token };
    or(mesh.until(&token.waker, is_withdrawn), reader.run()).await;
}

struct StreamReader<'a, P: Protocol> {
    mesh: &'a Mesh<P>,
    token: &'a StreamToken,
}

/// The backoff state for consecutive failures of one stream.
struct Outage {
    since: Instant,
    pause: Duration,
    is_logged: bool,
}

impl<P: Protocol> StreamReader<'_, P> {
    async fn run(&self) {
        let runtime = &self.mesh.runtime;
        let mut outage = None;
        loop {
            let mut attached_at = None;
            let Err(status) = self.read_session(&mut attached_at).await else {
                self.with(|feeds, effects| feeds.handle_finished(self.token, effects));
                return;
            };
            self.with(|feeds, effects| feeds.handle_broken(self.token, effects));

            // A stream that has worked for a while begins a new outage, with the shortest pause.
            let now = runtime.now().mono;
            if attached_at.is_some_and(|at| now.since(at) > PAUSE_MAX) {
                outage = None;
            }
            let outage =
                outage.get_or_insert(Outage { since: now, pause: PAUSE_MIN, is_logged: false });
            self.warn_if_lasting(outage, now, &status);

            let pause = outage.pause / 1_000 * (501 + runtime.rng().below(500));
            outage.pause = PAUSE_MAX.min(2 * outage.pause);
            runtime.sleep(pause).await;
        }
    }

    /// Logs one warning for an `outage` that has lasted for [`WARN_AFTER`], unless this node is
    /// leaving. `status` is the latest failure.
    fn warn_if_lasting(&self, outage: &mut Outage, now: Instant, status: &Status) {
        let is_due = !outage.is_logged && now.since(outage.since) >= WARN_AFTER;
        if is_due && !self.mesh.is_leaving() {
            outage.is_logged = true;
            let id = self.token.run.id;
            self.mesh.warn(&format!("the stream from member {id} keeps failing: {status}"));
        }
    }

    /// Opens a stream and reads it, resuming it whenever its connection is replaced. Returns `Ok`
    /// if the member ends the stream because it leaves. Sets `attached_at` when the stream first
    /// opens.
    async fn read_session(&self, attached_at: &mut Option<Instant>) -> Result<(), Status> {
        let runtime = &self.mesh.runtime;
        let mut resumes = None;
        loop {
            let call = runtime.timeout(OPEN_TIMEOUT, self.open(resumes)).await;
            let too_slow = |_| Status::new(Code::DeadlineExceeded, "the member does not answer");
            let call = call.map_err(too_slow)??;
            if resumes.is_none() {
                *attached_at = Some(runtime.now().mono);
                self.with(|feeds, _| feeds.handle_attached(self.token));
            }

            let replaced = call.replaced();
            let (mut requests, mut updates) = call.split();
            or(self.send_requests(&mut requests, replaced), self.apply(&mut updates)).await?;

            match updates.reply().await?.body.into_owned()? {
                Ending::Moved(number) => resumes = Some(number),
                Ending::Finished => return Ok(()),
            }
        }
    }

    /// Opens a stream to the member, and waits for its empty first chunk. `resumes` is the number
    /// of the session to continue, if any. No chunk is sent before then, so that the RPC layer can
    /// still move the call to another connection.
    async fn open(&self, resumes: Option<u64>) -> Result<StreamCall<Attach<P>>, Status> {
        let source = self.token.run;
        // The block drops the handle of the node, which would keep it alive during the call.
        let (client, open) = {
            let ended = || Status::new(Code::Cancelled, "this node has ended");
            let node = self.mesh.node.upgrade().ok_or_else(ended)?;
            let open = Open { reader: node.epoch(), source: source.epoch, resumes };
            (node.client::<Server<P>>(source.id).without_timeout(), open)
        };

        let mut call = client.request::<Attach<P>>(&open).open().await?;
        let empty = || Status::new(Code::Internal, "the stream has ended before its first chunk");
        call.next().await.ok_or_else(empty)??;
        Ok(call)
    }

    /// Sends this node's requests (acknowledgements or subscriptions) to the member. When the
    /// connection is replaced, finishes the sending direction, which asks the member to move the
    /// stream. Never returns: the receiving direction reports how the stream ends.
    async fn send_requests(
        &self,
        requests: &mut Outgoing<P::Request>,
        replaced: Replaced,
    ) -> Result<(), Status> {
        let mut must_move = pin!(async {
            replaced.await;
            while !self.can_move().await {}
            None
        });

        // Each request gets a second `Some`, because `must_move` ends the loop below with `None`.
        let next = |state: &mut State<P>, _: &mut _| {
            let feeds = &mut state.feeds;
            if !feeds.has(self.token) {
                return None;
            }
            feeds.sink.poll_request(self.token.run).map(Some)
        };
        while let Some(request) = or(&mut must_move, self.mesh.until(&self.token.waker, next)).await
        {
            if requests.send(&request).await.is_err() {
                return pending().await;
            }
        }

        requests.finish();
        pending().await
    }

    /// Pauses, and returns whether a new stream could be opened. That is not so if either end
    /// leaves. The present stream then has to carry requests and updates until the end.
    async fn can_move(&self) -> bool {
        self.mesh.runtime.sleep(MOVE_PAUSE).await;
        let Some(client) = self.mesh.client(self.token.run) else { return false };
        if self.mesh.is_leaving() {
            return false;
        }
        client.call(&Probe).await.is_ok()
    }

    async fn apply(&self, updates: &mut CallReader<Attach<P>>) -> Result<(), Status> {
        while let Some(update) = updates.next().await {
            let update = update?;
            self.with(|feeds, effects| feeds.sink.handle_update(self.token.run, &update, effects))
                .transpose()?;

            // Let subscribers on this thread read before their queues fill.
            yield_now().await;
        }
        Ok(())
    }

    /// Calls `work` with the locked state of the incoming streams. Returns `None` without calling
    /// it if this reader task has been cancelled or replaced.
    fn with<T>(&self, work: impl FnOnce(&mut Feeds<P>, &mut Effects) -> T) -> Option<T> {
        self.mesh.with(|state, effects| {
            if !state.feeds.has(self.token) {
                return None;
            }
            Some(work(&mut state.feeds, effects))
        })
    }
}
