//! The task that reads one run of a member: it opens the stream, moves it, and reopens it.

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
use super::ticket::Ticket;
use super::wire::{Attach, Ending, Open};
use super::{Mesh, State};

/// The time in which a source must send its first chunk. It covers a dial and a handshake.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failure. It doubles up to [`PAUSE_MAX`], and is shortened by up to half.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The time of failures after which the log gets one warning. A killed member is gone by then.
const WARN_AFTER: Duration = Duration::from_secs(3);

/// Reads the run of `ticket` until it has finished, or the ticket is withdrawn.
pub(super) async fn read<P: Protocol>(mesh: Arc<Mesh<P>>, ticket: Ticket) {
    let is_withdrawn = |state: &mut State<P>, _: &mut _| (!state.feeds.has(&ticket)).then_some(());
    let reader = Reader { mesh: &mesh, ticket: &ticket };
    or(mesh.until(&ticket.bell, is_withdrawn), reader.run()).await;
}

struct Reader<'a, P: Protocol> {
    mesh: &'a Mesh<P>,
    ticket: &'a Ticket,
}

/// Failures in a row.
struct Outage {
    since: Instant,
    pause: Duration,
    is_logged: bool,
}

impl<P: Protocol> Reader<'_, P> {
    async fn run(&self) {
        let runtime = &self.mesh.runtime;
        let mut outage = None;
        loop {
            let mut attached_at = None;
            let Err(status) = self.read_session(&mut attached_at).await else {
                self.with(|feeds, effects| feeds.handle_finished(self.ticket, effects));
                return;
            };
            self.with(|feeds, effects| feeds.handle_broken(self.ticket, effects));
            let now = runtime.now().mono;
            outage.take_if(|_| attached_at.is_some_and(|at| now.since(at) > PAUSE_MAX));
            let outage =
                outage.get_or_insert(Outage { since: now, pause: PAUSE_MIN, is_logged: false });
            if !outage.is_logged && now.since(outage.since) >= WARN_AFTER {
                outage.is_logged = true;
                let id = self.ticket.run.id;
                self.mesh.warn(&format!("the stream from member {id} keeps failing: {status}"));
            }
            let pause = outage.pause / 1_000 * (501 + runtime.rng().below(500));
            outage.pause = PAUSE_MAX.min(2 * outage.pause);
            runtime.sleep(pause).await;
        }
    }

    /// Reads one session, over as many connections as it takes. `Ok` says that the source has
    /// finished.
    async fn read_session(&self, attached_at: &mut Option<Instant>) -> Result<(), Status> {
        let runtime = &self.mesh.runtime;
        let mut resumes = None;
        loop {
            let call = runtime.timeout(OPEN_TIMEOUT, self.open(resumes)).await;
            let too_slow = |_| Status::new(Code::DeadlineExceeded, "the member does not answer");
            let call = call.map_err(too_slow)??;
            if resumes.is_none() {
                *attached_at = Some(runtime.now().mono);
                self.with(|feeds, _| feeds.handle_attached(self.ticket));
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

    /// Sends nothing before the source's first chunk, so that the call can still move by itself.
    async fn open(&self, resumes: Option<u64>) -> Result<StreamCall<Attach<P>>, Status> {
        let source = self.ticket.run;
        let (client, open) = {
            let ended = || Status::new(Code::Cancelled, "this node has ended");
            let node = self.mesh.node.upgrade().ok_or_else(ended)?;
            let open = Open { reader: node.epoch(), source: source.epoch, resumes };
            (node.client::<Server<P>>(source.id).without_timeout(), open)
        };
        let mut call = client.open_with::<Attach<P>>(&open, &[]).await?;
        let empty = || Status::new(Code::Internal, "the stream has ended before its first chunk");
        call.next().await.ok_or_else(empty)??;
        Ok(call)
    }

    /// Sends the sink's chunks until the connection is replaced. It never returns: the other
    /// direction reports how the stream ends.
    async fn send_requests(
        &self,
        requests: &mut Outgoing<P::Request>,
        replaced: Replaced,
    ) -> Result<(), Status> {
        let mut must_move = pin!(async {
            replaced.await;
            // A leaver's connections all go away, and it reads them to the end of its leave.
            if self.mesh.node.upgrade().is_none_or(|node| node.is_leaving()) {
                pending::<()>().await;
            }
            None
        });
        let next = |state: &mut State<P>, _: &mut _| {
            let feeds = &mut state.feeds;
            feeds.has(self.ticket).then(|| feeds.sink.poll_request(self.ticket.run))?.map(Some)
        };
        while let Some(request) = or(&mut must_move, self.mesh.until(&self.ticket.bell, next)).await
        {
            if requests.send(&request).await.is_err() {
                return pending().await;
            }
        }
        requests.finish();
        pending().await
    }

    async fn apply(&self, updates: &mut CallReader<Attach<P>>) -> Result<(), Status> {
        while let Some(update) = updates.next().await {
            let update = update?;
            self.with(|feeds, effects| feeds.sink.handle_update(self.ticket.run, &update, effects))
                .transpose()?;
            // Subscribers on this thread get their turn before their queues fill.
            yield_now().await;
        }
        Ok(())
    }

    /// Runs `work` if the ticket is still valid.
    fn with<T>(&self, work: impl FnOnce(&mut Feeds<P>, &mut Effects) -> T) -> Option<T> {
        self.mesh.with(|state, effects| {
            state.feeds.has(self.ticket).then(|| work(&mut state.feeds, effects))
        })
    }
}
