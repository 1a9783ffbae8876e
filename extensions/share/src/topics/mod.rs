//! [`Topics`]: publish and subscribe. A subscriber gets a gap wherever a message may be missing.

mod absent;
mod backlog;
mod inbox;
pub(crate) mod item;
mod monitor;
mod outlet;
mod publisher;
mod subscribers;
pub(crate) mod subscription;
mod waiters;
mod wire;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use chinwag::cluster::Snapshot;
use chinwag::extension::{ConditionExt, Grace};
use chinwag::messages::Described;
use chinwag::server::Methods;
use chinwag::{Bytes, ClusterExtension, Member, Node, body};
use futures_util::future::BoxFuture;

use self::absent::Absent;
use self::inbox::Terms;
use self::outlet::Outlet;
use self::publisher::Publisher;
use self::subscribers::{InboxId, Subscribers};
use self::subscription::Subscription;
use self::wire::Publication;
use crate::error::{InitError, PublishError, SubscribeError, SyncError};
use crate::limits::{
    LAG_LEN_DEFAULT, MEMBER_WAIT_MAX, MESSAGE_LEN_MAX, QUEUE_LEN_DEFAULT, TIMEOUT_DEFAULT,
    TOPIC_LEN_MAX,
};
use crate::mesh::protocol::{Protocol, Run, Source, TaskWaker};
use crate::mesh::{ANY_VERSION, Mesh, Probing, Server, State, announces};

/// The settings of [`Topics`], for [`Node::add_extension`].
#[derive(Clone, Copy, Debug)]
#[must_use = "pass it to `Node::add_extension`"]
pub struct TopicsExtension {
    queue_len_max: usize,
    lag_len_max: usize,
    stall_timeout: Duration,
    timeout: Duration,
}

impl TopicsExtension {
    /// Returns the default settings.
    pub const fn new() -> Self {
        Self {
            queue_len_max: QUEUE_LEN_DEFAULT,
            lag_len_max: LAG_LEN_DEFAULT,
            stall_timeout: MEMBER_WAIT_MAX,
            timeout: TIMEOUT_DEFAULT,
        }
    }

    /// Sets the capacity of each subscription's queue, in bytes. While more than that is queued,
    /// new messages are dropped and reported as a gap. The default is [`QUEUE_LEN_DEFAULT`].
    pub const fn queue_len_max(self, queue_len_max: usize) -> Self {
        Self { queue_len_max, ..self }
    }

    /// Sets how many bytes of [`Topics::publish_now`] may wait to be sent to one member. A member
    /// that falls further behind gets a gap. The default is [`LAG_LEN_DEFAULT`].
    pub const fn lag_len_max(self, lag_len_max: usize) -> Self {
        Self { lag_len_max, ..self }
    }

    /// Sets how long `publish` waits for a member whose send queue is full and does not drain. It
    /// then breaks that member's stream. The default is [`MEMBER_WAIT_MAX`]. The queue drains in
    /// steps of about 128 KiB, so a link must carry that much in this time. A pause of this node
    /// does not count, and a change of the connection may take five times as long.
    ///
    /// Raise it for links below 200 kB/s, or round trips above 300 ms.
    pub const fn stall_timeout(self, stall_timeout: Duration) -> Self {
        Self { stall_timeout, ..self }
    }

    /// Sets the time for which `ready` waits. The default is [`TIMEOUT_DEFAULT`].
    pub const fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Logs a warning for each setting that is zero, and so probably a mistake.
    fn warn_of_zeros(&self, node: &Node) {
        let settings = [
            ("queue_len_max", self.queue_len_max == 0, "subscriptions lose messages in bursts"),
            ("lag_len_max", self.lag_len_max == 0, "`publish_now` loses messages in bursts"),
            ("stall_timeout", self.stall_timeout.is_zero(), "slow members lose messages"),
            ("timeout", self.timeout.is_zero(), "`Topics::ready` cannot wait"),
        ];
        for warning in chinwag::extension::zero_warnings(&settings) {
            tracing::warn!(target: "chinwag::share", local = %node.id(), "{warning}");
        }
    }
}

impl Default for TopicsExtension {
    fn default() -> Self {
        Self::new()
    }
}

impl ClusterExtension for TopicsExtension {
    type Output = Topics;
    type Error = InitError;

    async fn init(self, node: &Node) -> Result<Topics, InitError> {
        self.start(node)
    }
}

impl TopicsExtension {
    /// The body of `init`. In an `async fn`, each crate that awaits it would compile it again.
    #[inline(never)]
    fn start(self, node: &Node) -> Result<Topics, InitError> {
        self.warn_of_zeros(node);

        let published = node.counter("chinwag_topics_published_total", "Messages published.")?;
        let gaps = node.counter("chinwag_topics_gaps_total", "Gaps given to subscriptions.")?;
        let broken =
            node.counter("chinwag_topics_broken_streams_total", "Streams that have broken.")?;
        let count = node.gauge("chinwag_topics_subscribed", "Topics with a subscription here.")?;

        let absent = Absent::new(node.now().mono, node.drain_timeout());
        let sink = Subscribers::new(Terms { len_max: self.queue_len_max, gaps }, absent, count);
        let mesh = Mesh::start(node, Publisher::new(self.lag_len_max), sink, broken)?;
        if let Err(error) = absent::announce_drain_timeout(node) {
            mesh.warn(&format!("subscribers cannot learn this node's `drain_timeout`: {error}"));
        }
        node.spawn(monitor::run(mesh.clone(), node.watch()));

        let outlet = Arc::new(Outlet::new(mesh.clone(), published, self));

        let condition = node.condition("topics");
        condition.set_grace(Grace::Usual);
        let probing = Probing::WhileStarting;
        node.spawn(mesh.clone().report_first_sync(condition, probing, is_ready));
        Ok(Topics { mesh, outlet, timeout: self.timeout })
    }
}

/// The handle for publishing messages to named topics, and for subscribing to them.
///
/// A message arrives at most once, and in its publisher's order. There is no order between
/// publishers, and no replay. The handle is cheap to clone, and does not keep the node alive.
///
/// If a message is lost, a gap arrives before that publisher's next message. A publisher that the
/// subscriber has never seen, as behind a partition, causes no gap. Key rotations and orderly
/// leaves cause no gap for connected subscribers.
///
/// The condition `topics` of [`Node::readiness`] waits like that of the
/// [registry](crate::Registry). Members that this node does not hear are listed by
/// [`Topics::missing_publishers`].
///
/// [`Node::leave`] sends the queued messages for up to 5 s, but dropping the node does not. A
/// subscriber that joins or loses its stream during a publisher's leave gets a gap when that leave
/// ends. The subscriber asks other members whether the leave has ended. If none of them knows, the
/// gap comes after the publisher's `drain_timeout`.
///
/// Each subscribed topic of the cluster costs every node about 410 bytes. The metrics
/// `chinwag_topics_*` count messages, gaps and broken streams.
#[derive(Clone)]
pub struct Topics {
    mesh: Arc<Mesh<Messages>>,
    outlet: Arc<Outlet>,
    timeout: Duration,
}

impl Topics {
    /// Subscribes to the messages of `topic`, which have the type `T`.
    ///
    /// Each message that is published after this call has returned either arrives or is reported by
    /// a [gap](crate::Item::Gap). This holds for every publisher that this node knows to run the
    /// extension, now or later. The call waits up to [`MEMBER_WAIT_MAX`] for the members to confirm
    /// the subscription. It does not wait for members that were late before and are still behind.
    ///
    /// # Errors
    /// See [`SubscribeError`].
    pub async fn subscribe<T: Described>(
        &self,
        topic: impl AsRef<str>,
    ) -> Result<Subscription<T>, SubscribeError> {
        let waker = TaskWaker::default();
        let id = self.add_subscriber(topic.as_ref(), body::fingerprint::<T>(), &waker)?;
        let subscription = Subscription::new(self.mesh.clone(), id, waker);
        self.open_subscriber(id).await?;
        Ok(subscription)
    }

    fn add_subscriber(
        &self,
        topic: &str,
        layout: u64,
        waker: &TaskWaker,
    ) -> Result<InboxId, SubscribeError> {
        if topic.len() > TOPIC_LEN_MAX {
            return Err(SubscribeError::NameTooLong { len: topic.len() });
        }
        let topic = topic.into();
        self.mesh.with(|state, effects| state.feeds.sink.add(topic, layout, waker.clone(), effects))
    }

    /// Waits until the publishers know of the subscription `id`, and opens it.
    #[inline(never)]
    fn open_subscriber(&self, id: InboxId) -> BoxFuture<'_, Result<(), SubscribeError>> {
        Box::pin(async move {
            let deadline = self.mesh.runtime.now().mono + MEMBER_WAIT_MAX;
            let unannounced = self.mesh.probe(Probing::WhileStarting, MEMBER_WAIT_MAX).await;

            let unsettled = |state: &State<Messages>, view: &Snapshot| {
                // A member that has announced its leave can publish until its stream ends.
                let publishers = state.members(view, &unannounced).chain(state.feeds.leavers());
                publishers.filter(|run| !state.feeds.sink.is_settled(id, *run)).collect()
            };
            let late = self.mesh.wait_for_none(deadline, id.topic, unsettled).await;
            let late = late.ok_or(SubscribeError::Closed)?;

            // Members that have ended before now are no loss to this subscription.
            _ = self.mesh.runtime.timeout_at(deadline, monitor::check_leavers(&self.mesh)).await;

            self.mesh.with(|State { feeds, .. }, effects| {
                for run in late {
                    feeds.give_up(run, effects);
                }
                feeds.sink.open(id, self.mesh.runtime.now(), effects);
            });
            Ok(())
        })
    }

    /// Queues `message` for every subscription to `topic`, also for those of this node. A
    /// [`View<T>`](chinwag::View) is published as a `T`.
    ///
    /// The first call made while there are other members waits up to [`MEMBER_WAIT_MAX`] to learn
    /// their subscriptions. Later calls wait while the send queue of a member that subscribes to
    /// `topic` is full; see [`TopicsExtension::stall_timeout`]. So the slowest subscriber sets the
    /// pace, which [`Topics::publish_now`] avoids. No call waits for a subscription to be read.
    ///
    /// Publishing a message of the wrong type succeeds, but the subscription gets a gap.
    ///
    /// If the call fails or is dropped, no subscriber gets the message. During [`Node::leave`] it
    /// works until the node's handlers have ended, and the leave still sends the queued messages.
    ///
    /// # Errors
    /// See [`PublishError`].
    pub async fn publish<T: Described>(
        &self,
        topic: impl AsRef<str>,
        message: &T,
    ) -> Result<(), PublishError> {
        let topic = topic.as_ref();
        let layout = body::fingerprint::<T>();
        let bytes = encode(topic, message)?;
        self.outlet.publish(Publication { topic, layout, bytes: &bytes }).await
    }

    /// Queues `message` like [`Topics::publish`], but never waits.
    ///
    /// A member that is more than [`lag_len_max`](TopicsExtension::lag_len_max) bytes behind loses
    /// its queued messages, and all its subscriptions get a [gap](crate::Item::Gap). Other members
    /// are not affected. A subscriber that this node does not know yet gets a gap too, so await
    /// [`Topics::ready`] or [`Node::ready`] before the first message.
    ///
    /// # Errors
    /// See [`PublishError`].
    pub fn publish_now<T: Described>(
        &self,
        topic: impl AsRef<str>,
        message: &T,
    ) -> Result<(), PublishError> {
        let topic = topic.as_ref();
        let layout = body::fingerprint::<T>();
        let bytes = encode(topic, message)?;
        self.outlet.publish_now(Publication { topic, layout, bytes: &bytes })
    }

    /// Returns the publishers whose messages cannot arrive now, sorted by id.
    ///
    /// These are the members whose stream is broken or not yet open, or that are
    /// [late](crate::GapReason::Late). One that has left is listed until its drain ends. One that
    /// was declared dead since this node added the extension may still run behind a partition. It
    /// is listed until it is back, is known to have left, is [evicted](Node::evict) or is
    /// forgotten. The list is empty once this node has left or ended.
    pub fn missing_publishers(&self) -> Vec<Member> {
        let Some(view) = monitor::review(&self.mesh) else { return Vec::new() };
        self.mesh.with(|State { feeds, .. }, _| {
            let live = view.members().iter().filter(|member| announces::<Messages>(member));
            let missing = live.chain(feeds.sink.absent.recent_members()).filter(|member| {
                let run = Run::of(member);
                !feeds.has_finished(run) && !feeds.sink.hears(run)
            });

            let mut missing: Vec<_> = missing.cloned().collect();
            missing.sort_by_key(|member| member.id);
            missing.dedup_by_key(|member| member.id);
            missing
        })
    }

    /// Waits until this node has joined, and it and every known member that runs the extension know
    /// each other's subscriptions. A node that reaches none of its seeds times out.
    ///
    /// # Errors
    /// See [`SyncError`].
    pub async fn ready(&self) -> Result<(), SyncError> {
        self.ready_boxed().await
    }

    #[inline(never)]
    fn ready_boxed(&self) -> BoxFuture<'_, Result<(), SyncError>> {
        Box::pin(self.mesh.ready(self.timeout, is_ready))
    }
}

/// Returns the bytes of `message`, after checking its size and that of the name of its `topic`.
fn encode<T: Described>(topic: &str, message: &T) -> Result<Bytes, PublishError> {
    if topic.len() > TOPIC_LEN_MAX {
        return Err(PublishError::NameTooLong { len: topic.len() });
    }
    let bytes = body::encode(message)?;
    if bytes.len() > MESSAGE_LEN_MAX {
        return Err(PublishError::TooLarge { len: bytes.len() });
    }
    Ok(bytes)
}

/// Returns whether this node and `run` know each other's subscriptions.
fn is_ready(state: &State<Messages>, run: Run) -> bool {
    state.sessions.source.has_begun(run) && state.feeds.sink.is_current(run)
}

impl fmt::Debug for Topics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topics").field("node", &self.mesh.runtime.id()).finish_non_exhaustive()
    }
}

/// The marker type that selects the stream messages and state machines of the topics extension.
pub(crate) struct Messages;

impl Protocol for Messages {
    const NAME: &'static str = "chinwag.topics";
    const READS_LEAVERS: bool = true;
    type Request = wire::Request;
    type Update = wire::Update;
    type Source = Publisher;
    type Sink = Subscribers;

    /// Waits until every member has a stream from this node, and none is between two connections.
    /// After the announcement of the leave no stream can be opened, so a member without one would
    /// have to assume that it has missed something.
    async fn prepare_leave(mesh: &Mesh<Self>, timeout: Duration) {
        let is_settled = |state: &State<Self>, run| {
            state.sessions.source.has_begun(run) && !state.sessions.is_parked(run)
        };
        mesh.wait(Probing::Never, timeout, ANY_VERSION, is_settled).await;
    }

    fn add_methods(methods: &mut Methods<Server<Self>>) {
        methods.add::<wire::WhichEnded>();
    }
}

#[cfg(test)]
mod tests;
