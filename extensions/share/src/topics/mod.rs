//! [`Topics`]: publish and subscribe. A subscriber gets a gap wherever a message may be missing.

mod backlog;
mod inbox;
pub(crate) mod item;
mod outlet;
mod publisher;
mod subscribers;
pub(crate) mod subscription;
mod wire;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use chinwag::messages::Described;
use chinwag::{ClusterExtension, Node, body};

use self::backlog::Message;
use self::inbox::Terms;
use self::outlet::Outlet;
use self::publisher::Publisher;
use self::subscribers::Subscribers;
use self::subscription::Subscription;
use crate::error::{InitError, PublishError, SubscribeError, SyncError};
use crate::limits::{
    MEMBER_WAIT_MAX, MESSAGE_LEN_MAX, QUEUE_LEN_DEFAULT, TIMEOUT_DEFAULT, TOPIC_LEN_MAX,
};
use crate::mesh::protocol::{Bell, Protocol, Run};
use crate::mesh::{Mesh, Probing, State, Unmet};

/// The settings of [`Topics`], for [`Node::add_extension`].
#[derive(Clone, Copy, Debug)]
#[must_use = "pass it to `Node::add_extension`"]
pub struct TopicsExtension {
    queue_len_max: usize,
    stall_timeout: Duration,
    timeout: Duration,
}

impl TopicsExtension {
    /// Returns the default settings.
    pub const fn new() -> Self {
        Self {
            queue_len_max: QUEUE_LEN_DEFAULT,
            stall_timeout: MEMBER_WAIT_MAX,
            timeout: TIMEOUT_DEFAULT,
        }
    }

    /// Sets the capacity of each subscription's queue, in bytes. While more than that is queued,
    /// new messages are dropped and reported as a gap. The default is [`QUEUE_LEN_DEFAULT`].
    pub const fn queue_len_max(self, queue_len_max: usize) -> Self {
        Self { queue_len_max, ..self }
    }

    /// Sets how long `publish` waits for a member whose send queue is full and does not drain. It
    /// then breaks that member's stream. The default is [`MEMBER_WAIT_MAX`]. The queue drains in
    /// steps of about 128 KiB, so a link must carry that much in this time.
    pub const fn stall_timeout(self, stall_timeout: Duration) -> Self {
        Self { stall_timeout, ..self }
    }

    /// Sets the time for which `ready` waits. The default is [`TIMEOUT_DEFAULT`].
    pub const fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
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
        let published = node.counter("chinwag_topics_published_total", "Messages published.")?;
        let gaps = node.counter("chinwag_topics_gaps_total", "Gaps given to subscriptions.")?;
        let broken =
            node.counter("chinwag_topics_broken_streams_total", "Streams that have broken.")?;
        let count = node.gauge("chinwag_topics_subscribed", "Topics with a subscription here.")?;
        let sink = Subscribers::new(Terms { len_max: self.queue_len_max, gaps }, count);
        let mesh = Mesh::start(node, Publisher::default(), sink, broken)?;
        let outlet = Arc::new(Outlet::new(mesh.clone(), published, self.stall_timeout));
        node.spawn(mesh.clone().report_first_sync(node.condition("topics"), is_ready));
        Ok(Topics { mesh, outlet, timeout: self.timeout })
    }
}

/// The handle for publishing messages to named topics, and for subscribing to them.
///
/// A message arrives at most once, and in its publisher's order. There is no order between
/// publishers, and no replay. The handle is cheap to clone, and does not keep the node alive.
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
        let topic: Arc<str> = topic.as_ref().into();
        if topic.len() > TOPIC_LEN_MAX {
            return Err(SubscribeError::NameTooLong { len: topic.len() });
        }
        let (layout, bell) = (body::fingerprint::<T>(), Bell::default());
        let id = self
            .mesh
            .with(|state, effects| state.feeds.sink.add(topic, layout, bell.clone(), effects))?;
        let subscription = Subscription::new(self.mesh.clone(), id, bell);
        let is_done = |state: &State<Messages>, run| state.feeds.sink.is_settled(id, run);
        let late = match self.mesh.wait(Probing::WhileStarting, MEMBER_WAIT_MAX, is_done).await {
            Ok(()) => Vec::new(),
            Err(Unmet::Missing(late)) => late,
            Err(Unmet::Closed) => return Err(SubscribeError::Closed),
        };
        self.mesh.with(|State { feeds, .. }, effects| {
            for run in late {
                if feeds.follows(run) {
                    feeds.sink.give_up(id, run);
                }
            }
            feeds.sink.open(id, effects);
        });
        Ok(subscription)
    }

    /// Queues `message` for every subscription to `topic`, also for those of this node.
    ///
    /// The first call made while there are other members waits up to [`MEMBER_WAIT_MAX`] to learn
    /// their subscriptions. Later calls wait while a subscribed member's send queue is full; see
    /// [`TopicsExtension::stall_timeout`]. No call waits for a subscription to be read. If the call
    /// fails or is dropped, no subscriber gets the message. During [`Node::leave`] it works until
    /// the node's handlers and work guards have ended, and the leave still sends queued messages.
    ///
    /// # Errors
    /// See [`PublishError`].
    pub async fn publish<T: Described>(
        &self,
        topic: impl AsRef<str>,
        message: &T,
    ) -> Result<(), PublishError> {
        let topic = topic.as_ref();
        if topic.len() > TOPIC_LEN_MAX {
            return Err(PublishError::NameTooLong { len: topic.len() });
        }
        let bytes = body::encode(message)?;
        if bytes.len() > MESSAGE_LEN_MAX {
            return Err(PublishError::TooLarge { len: bytes.len() });
        }
        self.outlet
            .publish(Message { topic, layout: body::fingerprint::<T>(), bytes: &bytes })
            .await
    }

    /// Waits until this node and every known member that runs the extension know each other's
    /// subscriptions. A node that is still joining knows no members, so call [`Node::wait_for`]
    /// first.
    ///
    /// # Errors
    /// See [`SyncError`].
    pub async fn ready(&self) -> Result<(), SyncError> {
        self.mesh.sync(Probing::Always, self.timeout, is_ready).await
    }
}

/// Returns whether this node and `run` know each other's subscriptions.
fn is_ready(state: &State<Messages>, run: Run) -> bool {
    state.sessions.source.knows(run) && state.feeds.sink.is_current(run)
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
}

#[cfg(test)]
mod tests;
