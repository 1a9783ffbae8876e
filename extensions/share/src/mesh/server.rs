//! [`Server`]: the RPC service that streams this node's updates to other members.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chinwag::server::{Handler, Methods, Service, StreamHandler};
use chinwag::{Bytes, Code, Context, Incoming, Outgoing, Status, View};
use futures_lite::future::{or, yield_now};

use super::protocol::{Effects, Protocol, Run, Source};
use super::stream_token::StreamToken;
use super::wire::{Attach, Ending, Open, Probe};
use super::{Mesh, State};

/// The time for which a session is kept after its stream ended with `Moved`, so that the reader can
/// resume it. It is longer than the reader's `OPEN_TIMEOUT`.
const PARKED_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Server<P: Protocol>(pub(crate) Arc<Mesh<P>>);

impl<P: Protocol> Service for Server<P> {
    const NAME: &'static str = P::NAME;

    fn methods(methods: &mut Methods<Self>) {
        P::add_methods(methods.add::<Probe>().add_stream::<Attach<P>>());
    }
}

impl<P: Protocol> Handler<Probe> for Server<P> {
    async fn handle(&self, cx: &Context, _: View<Probe>) -> Result<(), Status> {
        // A reader takes `Ok` as the sign to move its stream, and ends its requests. A leaver moves
        // no stream, so it refuses. Members without a stream only ask whether the extension runs.
        let reader = Run { id: cx.caller().id, epoch: cx.caller().epoch };
        if self.0.is_leaving() && self.0.with(|state, _| state.sessions.source.has_begun(reader)) {
            return Err(Status::new(Code::Unavailable, "the member is leaving"));
        }
        Ok(())
    }
}

impl<P: Protocol> StreamHandler<Attach<P>> for Server<P> {
    const IS_LONG: bool = true;
    const IS_BACKGROUND: bool = true;

    async fn handle(
        &self,
        cx: &Context,
        open: View<Open>,
        requests: Incoming<P::Request>,
        updates: Outgoing<P::Update>,
    ) -> Result<Ending, Status> {
        let stream = self.admit(cx, &open.into_owned()?)?;
        let ending = or(stream.read(requests), or(stream.write(updates), stream.cut())).await?;

        // Dropping the stream would end the session, which the reader is about to resume.
        if let Ending::Moved(_) = ending {
            let mesh = &self.0;
            let wait = mesh.runtime.sleep(PARKED_TIMEOUT);
            drop(mesh.runtime.spawn(async move {
                wait.await;
                drop(stream);
            }));
        }
        Ok(ending)
    }
}

impl<P: Protocol> Server<P> {
    fn admit(&self, cx: &Context, open: &Open) -> Result<ServedStream<P>, Status> {
        let unavailable = |why: &str| Status::new(Code::Unavailable, why);
        if cx.caller().is_guest {
            return Err(Status::new(Code::AppError, format!("{} serves no guests", P::NAME)));
        }
        if cx.node().map(|node| node.epoch()) != Some(open.source) {
            return Err(unavailable("another run of the member has answered"));
        }

        let reader = Run { id: cx.caller().id, epoch: open.reader };
        let token = self.0.with(|state, effects| {
            if state.is_finished {
                return Err(unavailable("the member has left"));
            }
            match open.resumes {
                Some(number) => state.sessions.resume(reader, number, effects).ok_or_else(dropped),
                None => Ok(state.sessions.begin(reader, effects)),
            }
        })?;
        Ok(ServedStream { mesh: self.0.clone(), token, is_moving: AtomicBool::new(false) })
    }
}

fn dropped() -> Status {
    Status::new(Code::Cancelled, "the member has dropped the stream, because its reader was slow")
}

/// The serving end of one stream to a reader. Dropping it ends the reader's session, unless another
/// stream has resumed the session.
struct ServedStream<P: Protocol> {
    mesh: Arc<Mesh<P>>,
    token: StreamToken,
    /// Whether the reader has asked to move the stream to another connection. Setting it needs no
    /// wake-up, because `write` is polled right after `read`.
    is_moving: AtomicBool,
}

enum Step {
    Send(Bytes),
    End(Ending),
}

impl<P: Protocol> ServedStream<P> {
    /// Passes the reader's requests to the source state machine. When they end, marks the stream as
    /// moving to another connection. Returns only on failure.
    async fn read(&self, mut requests: Incoming<P::Request>) -> Result<Ending, Status> {
        while let Some(request) = requests.next().await {
            let request = request?;
            self.mesh.with(|state, effects| {
                if !state.sessions.has(&self.token) {
                    return Err(dropped());
                }
                Ok(state.sessions.source.handle_request(self.token.run, &request, effects)?)
            })?;
        }

        self.is_moving.store(true, Ordering::Relaxed);
        pending().await
    }

    async fn write(&self, mut updates: Outgoing<P::Update>) -> Result<Ending, Status> {
        // The empty first chunk confirms the stream to the reader.
        updates.send(&P::Update::default()).await?;

        loop {
            let next = |state: &mut _, effects: &mut _| self.poll_step(state, effects);
            match self.mesh.until(&self.token.waker, next).await {
                Step::Send(update) => updates.send_encoded(&update).await?,
                Step::End(ending) => return Ok(ending),
            }
            yield_now().await;
        }
    }

    /// Returns the next thing for `write` to do, or `None` if it has to wait.
    fn poll_step(&self, state: &mut State<P>, effects: &mut Effects) -> Option<Step> {
        let sessions = &mut state.sessions;
        if !sessions.has(&self.token) {
            return None;
        }

        // A leaving node would refuse the next stream, so it keeps this one to the end.
        if self.is_moving.load(Ordering::Relaxed) && !self.mesh.is_leaving() {
            sessions.park(self.token.run);
            return Some(Step::End(Ending::Moved(self.token.number)));
        }

        match sessions.source.poll_update(self.token.run, effects) {
            Some(update) => Some(Step::Send(update)),
            // The stream finishes only after the last queued update.
            None if state.is_finished => Some(Step::End(Ending::Finished)),
            None => None,
        }
    }

    /// Waits until the session has ended, and returns an error. This aborts the stream even while
    /// `write` is blocked by flow control.
    async fn cut(&self) -> Result<Ending, Status> {
        let has_ended = |state: &mut State<P>, _: &mut _| {
            if state.sessions.has(&self.token) { None } else { Some(dropped()) }
        };
        Err(self.mesh.until(&self.token.waker, has_ended).await)
    }
}

impl<P: Protocol> Drop for ServedStream<P> {
    fn drop(&mut self) {
        self.mesh.with(|state, effects| {
            if state.sessions.has(&self.token) {
                state.sessions.end(self.token.run, effects);
            }
        });
    }
}
