//! [`FanOut`]: calls several members with one message, and collects the first replies.

use std::collections::BTreeSet;
use std::fmt;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use chinwag_core::id::NodeId;
use chinwag_core::rpc::Status;

use crate::base::runtime::BoxFuture;
use crate::call::options::call_options;
use crate::call::outbound::OutboundRequest;
use crate::call::reply::Reply;
use crate::call::request::Request;
use crate::call::request_body::RequestBody;
use crate::call::target::Target;
use crate::life::owned_task::OwnedTask;
use crate::link::call::Call;
use crate::message::answer::ReplyParts;
use crate::message::method::{Message, Method, Received};
use crate::serve::service::{Handler, Service};

/// A client that calls several members at once with the same message, for example to reach a
/// quorum. See [`Node::fan_out`](crate::Node::fan_out).
///
/// ```
/// # use chinwag::error::FanOutError;
/// # use chinwag::messages::{Layouts, Message};
/// # use chinwag::server::{Handler, Methods};
/// # use chinwag::{Context, Node};
/// # use chinwag::{Service, Status, View};
/// # #[derive(rkyv::Archive, rkyv::Serialize)]
/// # struct Read { key: u64 }
/// # impl Message for Read {
/// #     type Reply = u64;
/// #     const NAME: &'static str = "read";
/// #     const LAYOUTS: Layouts = Layouts::NONE;
/// # }
/// # struct Store;
/// # impl Service for Store {
/// #     const NAME: &'static str = "store";
/// #     fn methods(_: &mut Methods<Self>) {}
/// # }
/// # impl Handler<Read> for Store {
/// #     async fn handle(&self, _: &Context, _: View<Read>) -> Result<u64, Status> { Ok(0) }
/// # }
/// # async fn example(node: Node) -> Result<(), Box<dyn std::error::Error>> {
/// let members: Vec<_> = node.members().all().map(|member| member.id).collect();
/// let replicas = node.fan_out::<Store>(members);
/// let answers = replicas.first_and_cancel_rest(2, &Read { key: 7 }).await?;
/// let newest = answers.iter().map(|(_member, value)| value.to_native()).max();
/// # Ok(())
/// # }
/// ```
///
/// Ask more members than you need. `select(Quorum)` picks just enough, so one member that leaves
/// fails the fan-out. Write with [`first_and_finish_rest`](FanOut::first_and_finish_rest), and read
/// with [`first_and_cancel_rest`](FanOut::first_and_cancel_rest).
///
/// In a handler, use `cx.fan_out(..)`, which passes on the deadline.
///
/// # A quorum write
///
/// This program writes to all members of a cluster of three, and returns once a majority has the
/// value. It counts the majority from the number of replicas, because a node that is cut off soon
/// lists only itself. `all()` includes this node, until it has announced its leave.
///
/// ```
/// use std::{collections::BTreeMap, sync::Mutex};
///
/// use chinwag::{Node, Status, View, message, service};
///
/// const REPLICAS: usize = 3;
///
/// #[message(name = "put")]
/// struct Put {
///     key: u64,
///     value: u64,
///     stamp: u64,
/// }
///
/// /// The latest stamp and value of each key.
/// #[derive(Default)]
/// struct Replica(Mutex<BTreeMap<u64, (u64, u64)>>);
///
/// #[service(name = "replica")]
/// impl Replica {
///     async fn put(&self, put: View<Put>) {
///         let new = (put.stamp.to_native(), put.value.to_native());
///         let mut entries = self.0.lock().expect("no handler panics");
///         let entry = entries.entry(put.key.to_native()).or_insert(new);
///         *entry = new.max(*entry);
///     }
/// }
///
/// async fn write(node: &Node, key: u64, value: u64) -> Result<(), Status> {
///     let members: Vec<_> = node.members().all().map(|member| member.id).collect();
///     let majority = members.len().max(REPLICAS) / 2 + 1;
///
///     let put = Put { key, value, stamp: node.clock().now().get() };
///     node.fan_out::<Replica>(members).first_and_finish_rest(majority, &put).await?;
///     Ok(())
/// }
///
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let mut nodes: Vec<chinwag::tokio::Node> = Vec::new();
///     for id in 1..=3 {
///         let seeds = nodes.first().map(|first| first.local_addr().to_string());
///         let builder = chinwag::tokio::Node::builder(id, "127.0.0.1:0".parse()?).seeds(seeds);
///         let node = builder.start().await?;
///         node.add_service(Replica::default())?;
///         nodes.push(node);
///     }
///     nodes[0].wait_for(|view| view.live() == 3, std::time::Duration::from_mins(1)).await?;
///     Ok(write(&nodes[0], 1, 42).await?)
/// }
/// ```
///
/// A failed write may still be stored on some members, and this program never repairs a member that
/// has missed a write.
pub struct FanOut<S> {
    target: Target,
    members: Vec<NodeId>,
    service: PhantomData<fn() -> S>,
}

/// The fate of the calls that are still open when a fan-out has its result.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rest {
    Finish,
    Cancel,
}

call_options!(FanOut);

impl<S: Service> FanOut<S> {
    /// Creates a fan-out to `members`, without duplicates. `target` supplies the call options, and
    /// its `peer` is ignored.
    pub(crate) fn new(
        target: Target,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> Self {
        // A member that is named twice must not count twice in a quorum.
        let mut named = BTreeSet::new();
        Self {
            target,
            members: members.into_iter().map(Into::into).filter(|id| named.insert(*id)).collect(),
            service: PhantomData,
        }
    }

    /// Calls every member, and returns the first `needed` successful replies in order of arrival.
    /// Fails as soon as too many calls have failed to reach `needed`.
    ///
    /// The other calls then run to their end in the background, so a slow member gets a write too.
    /// Dropping the future before it completes cancels all calls.
    ///
    /// # Errors
    /// [`FanOutError`], which holds the replies and failures that arrived.
    pub async fn first_and_finish_rest<M: Message>(
        &self,
        needed: usize,
        message: &M,
    ) -> Result<Vec<(NodeId, Received<M::Reply>)>, FanOutError<M>>
    where
        S: Handler<M>,
    {
        self.first(needed, self.request::<M>(message), Rest::Finish, |reply| reply.body).await
    }

    /// Calls like [`FanOut::first_and_finish_rest`], but cancels the other calls. It suits reads: a
    /// member that is always a little slower may never finish one. A `needed` of 0 calls no member.
    ///
    /// # Errors
    /// As [`FanOut::first_and_finish_rest`].
    pub async fn first_and_cancel_rest<M: Message>(
        &self,
        needed: usize,
        message: &M,
    ) -> Result<Vec<(NodeId, Received<M::Reply>)>, FanOutError<M>>
    where
        S: Handler<M>,
    {
        self.first(needed, self.request::<M>(message), Rest::Cancel, |reply| reply.body).await
    }

    /// Returns a builder for one fan-out of any [`Method`]. It can add headers and attachments, and
    /// returns those of the replies. Its [`begin`](Request::begin) gives the replies one by one.
    pub fn request<'a, M: Method>(&'a self, body: &'a M::Request) -> Request<'a, Self, M> {
        self.request_of(RequestBody::Value(body))
    }

    pub(super) fn request_of<'a, M: Method>(
        &'a self,
        body: RequestBody<'a, M>,
    ) -> Request<'a, Self, M> {
        Request::of(self, &self.target.options, body)
    }

    /// Calls every member, and returns the part that `keep` selects of the first `needed` replies.
    pub(super) async fn first<M: Method, R>(
        &self,
        needed: usize,
        request: Request<'_, Self, M>,
        rest: Rest,
        keep: impl Fn(Reply<M>) -> R,
    ) -> Result<Vec<(NodeId, R)>, FanOutError<M, R>> {
        // This function can return without waiting, for example if `needed` is 0. Yield now and
        // then, so that a loop of such fan-outs does not block the thread.
        self.target.shared.node.life.quick_results.extend().await;

        let mut error = FanOutError {
            needed,
            answered: Vec::new(),
            failures: Vec::new(),
            members: self.members.len(),
            method: PhantomData,
        };
        let mut calls = match self.begin_calls(request) {
            Ok(calls) => calls,
            Err(status) => {
                error.failures =
                    self.members.iter().map(|&member| (member, status.clone())).collect();
                return Err(error);
            }
        };

        // Wait until enough replies have arrived, or too few calls are open to bring them.
        while error.answered.len() < needed && error.answered.len() + calls.open() >= needed {
            match calls.next().await {
                Some((member, Ok(reply))) => error.answered.push((member, keep(reply))),
                Some((member, Err(status))) => error.failures.push((member, status)),
                None => break,
            }
        }

        if rest == Rest::Finish {
            calls.detach();
        }
        if error.answered.len() >= needed { Ok(error.answered) } else { Err(error) }
    }

    pub(super) fn begin_calls<M: Method>(
        &self,
        request: Request<'_, Self, M>,
    ) -> Result<Calls<M>, Status> {
        let mut target = self.target.clone();
        if let Some(deadline) = target.deadline(target.shared.node.runtime.now().mono) {
            // All calls share one deadline, including calls that are added later.
            target.end_all_at(Some(deadline));
        }
        let mut outbound = request.body.outbound::<S>(request.envelope)?;
        outbound.prepare_for_queue(&target.shared);
        let open = Vec::new();
        let is_detached = Arc::default();
        let mut calls = Calls { target, outbound, open, is_detached, method: PhantomData };
        self.members.iter().for_each(|&member| calls.add(member));
        Ok(calls)
    }
}

/// The result of one call of a fan-out: the member's id, and its reply or error.
pub type Answer<M> = (NodeId, Result<Reply<M>, Status>);

type Open = (NodeId, BoxFuture<Result<ReplyParts, Status>>);

/// The open calls of a fan-out, from [`Request::begin`]. They send one request to several members.
/// Dropping it cancels them.
///
/// Each wake-up polls all open calls. That suits tens of members, but not thousands.
pub struct Calls<M> {
    target: Target,
    outbound: OutboundRequest,
    open: Vec<Open>,
    /// Whether `detach` has been called, so that the open calls run on with no caller awaiting
    /// them.
    is_detached: Arc<AtomicBool>,
    method: PhantomData<fn(M)>,
}

impl<M: Method> Calls<M> {
    /// Adds a call to `member`, with the same request and deadline. The call starts when
    /// [`Calls::next`] is next awaited.
    pub fn add(&mut self, member: impl Into<NodeId>) {
        let member = member.into();
        let target = self.target.at(member);
        let outbound = self.outbound.clone();
        let is_detached = self.is_detached.clone();
        let mut waiting = move |call: &Call, _: &mut Context<'_>| {
            if is_detached.load(Ordering::Relaxed) {
                call.detach();
            }
        };
        let call = async move { target.send_with(&outbound, Some(&mut waiting)).await };
        self.open.push((member, Box::pin(call)));
    }

    /// Returns the number of calls that have not ended.
    pub fn open(&self) -> usize {
        self.open.len()
    }

    /// Waits for the next call to end, and returns its member and result. Returns `None` if no call
    /// is open. Dropping the future loses no result.
    pub async fn next(&mut self) -> Option<Answer<M>> {
        // All calls can end at once, as those to non-members do, so yield now and then. This uses a
        // separate counter from the calls' own, because one call's yield has no effect if the next
        // call ends in the same poll.
        self.target.shared.node.life.quick_results.extend().await;
        poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Answer<M>>> {
        if self.open.is_empty() {
            return Poll::Ready(None);
        }
        let mut ended = None;
        for (place, (_, call)) in self.open.iter_mut().enumerate() {
            if let Poll::Ready(result) = Pin::new(call).poll(cx) {
                ended = Some((place, result));
                break;
            }
        }
        let Some((place, result)) = ended else { return Poll::Pending };
        // Preserve the order (no `swap_remove`), so that the order of two results that are ready
        // together does not depend on which calls ended earlier.
        let (member, _) = self.open.remove(place);
        Poll::Ready(Some((member, result.and_then(Reply::receive))))
    }

    /// Lets the open calls run to their end in background tasks, including calls that have not
    /// started, and discards their results. Up to 16,384 detached calls, or 128 MiB, may wait for
    /// capacity at one member. A further call is not sent, and counts as `Overloaded` in the
    /// statistics of its method.
    pub fn detach(self) {
        self.is_detached.store(true, Ordering::Relaxed);
        for (_, call) in self.open {
            let done = async {
                let _nobody_waits = call.await;
            };
            OwnedTask::spawn(&self.target.shared.node, Box::pin(done));
        }
    }
}

impl<M> fmt::Debug for Calls<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Calls").field("open", &self.open.len()).finish_non_exhaustive()
    }
}

impl<S> fmt::Debug for FanOut<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FanOut").field("members", &self.members).finish_non_exhaustive()
    }
}

/// The error of a fan-out in which fewer members replied successfully than were needed.
///
/// A handler can pass it on with `?`. The status has the code `AppError`, and may have run. It
/// carries the first [typed error](Status::app_error) among the failures, other than the leases'
/// `NotHolder`, which would make the caller repeat the write. Its text lists the failed members, or
/// says that there were too few.
///
/// `R` is the form of the replies: their bodies, or a whole [`Reply`] after [`FanOut::request`].
#[non_exhaustive]
pub struct FanOutError<M: Method, R = Received<<M as Method>::Reply>> {
    /// The number of successful replies that were needed.
    pub needed: usize,
    /// The members that replied successfully, with their replies, in order of arrival. There are
    /// fewer than `needed`.
    pub answered: Vec<(NodeId, R)>,
    /// The members whose calls failed, with their errors. Calls that were still open when the
    /// fan-out gave up are not listed.
    pub failures: Vec<(NodeId, Status)>,
    /// The number of members that the fan-out was given.
    members: usize,
    method: PhantomData<fn() -> M>,
}

impl<M: Method, R> fmt::Display for FanOutError<M, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { needed, answered, failures, members, .. } = self;
        write!(f, "{} of {needed} needed answers, {} failures", answered.len(), failures.len())?;
        if members < needed {
            write!(f, "; there were too few members: {members}")?;
        }
        for (member, status) in failures {
            write!(f, "; {member}: {status}")?;
        }
        Ok(())
    }
}

impl<M: Method, R> fmt::Debug for FanOutError<M, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let answered: Vec<NodeId> = self.answered.iter().map(|&(member, _)| member).collect();
        f.debug_struct("FanOutError")
            .field("needed", &self.needed)
            .field("answered", &answered)
            .field("failures", &self.failures)
            .field("members", &self.members)
            .finish()
    }
}

impl<M: Method, R> std::error::Error for FanOutError<M, R> {
    /// Returns the status of the first call that failed.
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.failures.first().map(|(_, status)| status as _)
    }
}
