//! [`Clients`]: they carry out an order, and record how it ended.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use chinwag::client::OneWaySender;
use chinwag::messages::{Method, Received};
use chinwag::protocol::rpc::Priority;
use chinwag::server::Handler;
use chinwag::{Client, Context, NodeRuntime, Raw, Service, Status};
use tokio::sync::Mutex;

use super::body;
use super::causes::Payload;
use super::op::{
    Host, Kind, Letter, OpId, Order, Outcome, RunId, ServiceName, Timeout, Via, id_of,
};
use super::party::Party;
use super::record::Record;
use super::services::{
    Forward, ForwardPass, ForwardRelay, Quick, QuickBanned, QuickCall, QuickDownload,
    QuickLongBanned, QuickLongNote, QuickNote, QuickUpload, Slow, SlowJob,
};

/// How a task treats the future of an operation.
#[derive(Clone, Copy, Debug)]
pub(super) enum Manner {
    Await,
    /// It polls the future once, and drops it.
    PollOnce,
    /// It races the future with a timer, which it polls first.
    Race(Duration),
    /// It polls the future once, and awaits it after this time.
    Neglect(Duration),
    /// It polls the future once, and drops it after this time.
    Forget(Duration),
}

/// A client for each service of one host.
pub(super) struct Clients {
    record: Arc<Record>,
    runtime: NodeRuntime,
    pub(super) to: Host,
    pub(super) via: Via,
    quick: Line<Quick>,
    slow: Line<Slow>,
    forward: Line<Forward>,
}

/// A sender, and its client. The lock is only for the flush, so that calls need none.
struct Line<S> {
    client: Client<S>,
    sender: Mutex<OneWaySender<S>>,
}

impl<S> Line<S> {
    fn new(client: &Client<S>) -> Self {
        let sender = client.sender();
        Self { client: sender.clone(), sender: Mutex::new(sender) }
    }

    fn timed(client: Client<S>, timeout: Timeout) -> Self {
        Self::new(&match timeout {
            Timeout::Default => client,
            Timeout::Short(time) => client.timeout(time),
            Timeout::Long => client.timeout(Timeout::LONG),
            Timeout::Never => client.without_timeout(),
        })
    }

    async fn flush(&self) -> Result<(), Status>
    where
        S: Service,
    {
        self.sender.try_lock().expect("one flush runs at a time").flush().await
    }
}

impl Clients {
    pub(super) fn new(
        party: &Party,
        record: &Arc<Record>,
        run: RunId,
        to: Host,
        timeout: Timeout,
    ) -> Self {
        Self {
            quick: Line::timed(party.client(to), timeout),
            slow: Line::timed(party.client(to), timeout),
            forward: Line::timed(party.client(to), timeout),
            via: Via { run, made: record.now(), timeout, parent: None },
            record: record.clone(),
            runtime: party.runtime(),
            to,
        }
    }

    /// Returns the same clients, whose calls have `priority`.
    pub(super) fn with_priority(self, priority: Priority) -> Self {
        match priority {
            Priority::Normal => self,
            Priority::Background => Self {
                quick: Line::new(&self.quick.client.background()),
                slow: Line::new(&self.slow.client.background()),
                forward: Line::new(&self.forward.client.background()),
                ..self
            },
        }
    }

    pub(super) fn of_handler(cx: &Context, record: &Arc<Record>, to: Host, via: Via) -> Self {
        Self {
            quick: Line::timed(cx.client(id_of(to)), via.timeout),
            slow: Line::timed(cx.client(id_of(to)), via.timeout),
            forward: Line::timed(cx.client(id_of(to)), via.timeout),
            via,
            record: record.clone(),
            runtime: cx.runtime(),
            to,
        }
    }

    /// Returns new senders for the same clients.
    pub(super) fn cloned(&self) -> Self {
        Self {
            quick: Line::new(&self.quick.client),
            slow: Line::new(&self.slow.client),
            forward: Line::new(&self.forward.client),
            via: Via { made: self.record.now(), ..self.via },
            record: self.record.clone(),
            runtime: self.runtime.clone(),
            to: self.to,
        }
    }

    /// Starts an operation. Nothing is sent before its first poll.
    pub(super) fn start(&self, order: Order) -> Attempt<'_> {
        assert_eq!(order.to, self.to);
        let id = self.record.start(order, self.via);
        Attempt { record: &self.record, id, future: Some(Box::pin(self.carry_out(id, order))) }
    }

    pub(super) async fn attempt(&self, order: Order, manner: Manner) {
        let mut attempt = self.start(order);
        if attempt.poll_once().await {
            return;
        }
        match manner {
            Manner::Await => (&mut attempt).await,
            Manner::PollOnce => {}
            Manner::Race(time) => attempt.race(self.runtime.sleep(time)).await,
            Manner::Neglect(time) => {
                self.runtime.sleep(time).await;
                (&mut attempt).await;
            }
            Manner::Forget(time) => self.runtime.sleep(time).await,
        }
        attempt.give_up();
    }

    async fn carry_out(&self, id: OpId, order: Order) -> Result<(), Status> {
        let request = &body::request(&self.record, id, order.len);
        let quick = &self.quick.client;
        let slow = &self.slow.client;
        let forward = &self.forward.client;
        self.record.causes().send(self.via.run, id, Payload::Request);
        match order.kind {
            Kind::Call | Kind::Poll => self.call::<_, QuickCall>(quick, id, order, request).await,
            Kind::Relay => self.call::<_, ForwardRelay>(forward, id, order, request).await,
            Kind::Download | Kind::Subscription => self.download(id, order, request).await,
            Kind::Upload => self.upload(id, order, request).await,
            Kind::Send(letter) | Kind::OneWay(letter) => {
                let post = Post { id, kind: order.kind, request };
                match letter {
                    Letter::Note => post.by::<_, QuickNote>(quick).await,
                    Letter::LongNote => post.by::<_, QuickLongNote>(quick).await,
                    Letter::Banned => post.by::<_, QuickBanned>(quick).await,
                    Letter::LongBanned => post.by::<_, QuickLongBanned>(quick).await,
                    Letter::Job => post.by::<_, SlowJob>(slow).await,
                    Letter::Pass => post.by::<_, ForwardPass>(forward).await,
                }
            }
            Kind::Flush(ServiceName::Quick) => self.quick.flush().await,
            Kind::Flush(ServiceName::Slow) => self.slow.flush().await,
            Kind::Flush(ServiceName::Forward) => self.forward.flush().await,
        }
    }

    async fn call<S: Handler<M>, M: Method<Request = Raw, Reply = Raw>>(
        &self,
        client: &Client<S>,
        id: OpId,
        order: Order,
        request: &Raw,
    ) -> Result<(), Status> {
        let reply = if order.len < body::ID_LEN {
            let numbered = client.request::<M>(request).header(body::HEADER, &body::number(id));
            numbered.expect("a short header").send().await?.body
        } else {
            client.call_method::<M>(request).await?
        };
        body::check_part(&self.record, &reply, id, 0, order.part_len);
        self.record.causes().receive(self.via.run, id, Payload::Reply);
        Ok(())
    }

    async fn download(&self, id: OpId, order: Order, request: &Raw) -> Result<(), Status> {
        let (mut call, mut read) =
            (self.quick.client.request::<QuickDownload>(request).open().await?, 0);
        while let Some(chunk) = call.next().await {
            body::check_part(&self.record, &chunk?, id, read, order.part_len);
            self.record.causes().receive(self.via.run, id, Payload::Chunk(read));
            read += 1;
        }
        self.check_reply(id, &call.reply().await?.body, read);
        Ok(())
    }

    async fn upload(&self, id: OpId, order: Order, request: &Raw) -> Result<(), Status> {
        let mut call = self.quick.client.request::<QuickUpload>(request).open().await?;
        for index in 0..order.chunks {
            self.record.causes().send(self.via.run, id, Payload::Chunk(index));
            call.send(&body::part(id, index, order.part_len)).await?;
        }
        self.record.causes().send(self.via.run, id, Payload::EndOfUpload);
        self.check_reply(id, &call.reply().await?.body, order.chunks);
        Ok(())
    }

    fn check_reply(&self, id: OpId, of_handler: &Received<u64>, of_caller: usize) {
        self.record.causes().receive(self.via.run, id, Payload::Reply);
        if of_handler.to_native() != of_caller as u64 {
            self.record.history().damage.push(format!("#{id} has lost or gained chunks"));
        }
    }
}

/// A one-way message that is ready to go.
struct Post<'a> {
    id: OpId,
    kind: Kind,
    request: &'a Raw,
}

impl Post<'_> {
    async fn by<S: Handler<M>, M: Method<Request = Raw>>(
        self,
        client: &Client<S>,
    ) -> Result<(), Status> {
        if let Kind::Send(_) = self.kind {
            return client.request::<M>(self.request).wait_and_send_one_way().await;
        }
        let request = client.request::<M>(self.request);
        request.header(body::HEADER, &body::number(self.id)).expect("a short header").send_one_way()
    }
}

type Carrying<'a> = Pin<Box<dyn Future<Output = Result<(), Status>> + Send + 'a>>;

/// The future of an operation. It records its outcome, also when it is dropped.
pub(super) struct Attempt<'a> {
    record: &'a Record,
    pub(super) id: OpId,
    /// `None` once the operation has ended.
    future: Option<Carrying<'a>>,
}

impl Attempt<'_> {
    /// Returns whether the operation has ended.
    pub(super) async fn poll_once(&mut self) -> bool {
        poll_fn(|cx| Poll::Ready(Pin::new(&mut *self).poll(cx).is_ready())).await
    }

    /// Waits until the operation or `rival` has ended.
    pub(super) async fn race(&mut self, mut rival: impl Future<Output = ()> + Unpin) {
        poll_fn(|cx| match Pin::new(&mut rival).poll(cx) {
            Poll::Ready(()) => Poll::Ready(()),
            Poll::Pending => Pin::new(&mut *self).poll(cx),
        })
        .await;
    }

    /// Drops the future on purpose.
    pub(super) fn give_up(mut self) {
        self.end(Outcome::Dropped);
    }

    fn end(&mut self, outcome: Outcome) {
        if self.future.take().is_some() {
            self.record.end(self.id, outcome);
        }
    }
}

impl Future for Attempt<'_> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let Some(future) = &mut this.future else { return Poll::Ready(()) };
        this.record.polls(this.id);
        let result = task::ready!(future.as_mut().poll(cx));
        this.end(result.map_or_else(Outcome::Failed, |()| Outcome::Ok));
        Poll::Ready(())
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.end(Outcome::Abandoned);
    }
}
