//! [`Protocol`]: the messages on an extension's streams, and the state machines at both ends. The
//! machines do no I/O, and run under the lock of the mesh.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use chinwag::cluster::Epoch;
use chinwag::messages::{Described, Received};
use chinwag::server::Methods;
use chinwag::{Bytes, Code, Member, NodeId, Status, body, message};
use futures_util::task::AtomicWaker;

use super::{Mesh, Server};

/// One lifetime of a member, from its start to its end: the node id and the start time.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Run {
    pub(crate) id: NodeId,
    pub(crate) epoch: Epoch,
}

impl Run {
    pub(crate) fn of(member: &Member) -> Self {
        Self { id: member.id, epoch: member.epoch }
    }
}

/// The message types and state machines of one extension. A *reader* node opens a stream to a
/// *source* node, sends requests on it, and receives updates.
pub(crate) trait Protocol: Sized + Send + Sync + 'static {
    /// The name of the service, and the key of the announcement in the metadata.
    const NAME: &'static str;
    /// Whether a member's last updates matter, so that a leaver's stream is read to its end.
    const READS_LEAVERS: bool;
    /// A chunk from the reader.
    type Request: Described;
    /// A chunk from the source. The default value must have no effect: it is sent to confirm a
    /// stream.
    type Update: Described + Default;
    /// The state machine that produces this node's updates for other members.
    type Source: Source<Self>;
    /// The state machine that applies the updates from other members.
    type Sink: Sink<Self>;

    /// Delays the announcement of this node's leave, for at most `timeout`.
    fn prepare_leave(mesh: &Mesh<Self>, timeout: Duration) -> impl Future<Output = ()> + Send;

    /// Adds the methods that only this extension has.
    fn add_methods(_: &mut Methods<Server<Self>>) {}
}

/// The state machine that produces this node's updates for all members that read them. Between
/// `attach` and `detach` no chunk is lost in either direction, even if the stream moves to another
/// connection.
pub(crate) trait Source<P: Protocol>: Send {
    /// Registers a new stream to `reader`. Waking `waker` makes the mesh call
    /// [`Source::poll_update`].
    fn attach(&mut self, reader: Run, waker: TaskWaker);

    /// Returns whether `reader` has an open stream, and has made the requests that begin it.
    fn has_begun(&self, reader: Run) -> bool;

    fn handle_request(
        &mut self,
        reader: Run,
        request: &Received<P::Request>,
        effects: &mut Effects,
    ) -> Result<(), Refusal>;

    /// Returns the next `P::Update` for `reader`, made by [`encode`].
    fn poll_update(&mut self, reader: Run, effects: &mut Effects) -> Option<Bytes>;

    fn detach(&mut self, reader: Run, effects: &mut Effects);
}

/// The state machine that applies the updates from all other members. It reads from one run
/// (process lifetime) of each member at a time.
pub(crate) trait Sink<P: Protocol>: Send {
    /// Registers a new stream from `source`. Waking `waker` makes the mesh call
    /// [`Sink::poll_request`].
    fn attach(&mut self, source: Run, waker: TaskWaker);

    fn handle_update(
        &mut self,
        source: Run,
        update: &Received<P::Update>,
        effects: &mut Effects,
    ) -> Result<(), Refusal>;

    fn poll_request(&mut self, source: Run) -> Option<P::Request>;

    /// Handles the end of the stream from `source`. It can be called without an earlier `attach`.
    fn detach(&mut self, source: Run, how: Detached, effects: &mut Effects);

    /// Flags `source`, which has missed a deadline, until it has caught up.
    fn handle_late(&mut self, source: Run, effects: &mut Effects);

    /// Ends the application's subscriptions or watches, because this node has left or ended.
    fn close(&mut self, effects: &mut Effects);
}

/// The reason why the stream from a member has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detached {
    /// The stream has broken or cannot be opened. The reader goes on trying.
    Broken,
    /// The member has sent all its data, and is leaving the cluster.
    Finished,
    /// The member has left without finishing its stream.
    Left,
    /// The member has died or restarted without finishing its stream.
    Gone,
}

/// Returns the bytes of a source's update.
pub(crate) fn encode(update: &impl Described) -> Bytes {
    body::encode(update).expect("an update is small, and has only integers, strings and lists")
}

/// The reason why a chunk is refused, which ends its stream.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal(pub(crate) String);

impl From<Refusal> for Status {
    fn from(Refusal(why): Refusal) -> Self {
        Self::new(Code::AppError, why)
    }
}

/// A shared waker slot for one task. The task registers its waker, and any clone can wake it.
#[derive(Clone, Debug, Default)]
pub(crate) struct TaskWaker(Arc<AtomicWaker>);

impl TaskWaker {
    /// Stores the waker to wake. Call it before locking the mesh's state, so that no change is
    /// missed.
    pub(crate) fn register(&self, waker: &Waker) {
        self.0.register(waker);
    }

    pub(super) fn wake(&self) {
        self.0.wake();
    }
}

/// Wake-ups and log warnings that are deferred until the mesh's lock is released, because wakers
/// and log subscribers run user code.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(super) wakers: Vec<TaskWaker>,
    pub(super) warnings: Vec<String>,
    pub(super) has_progress: bool,
    pub(super) acks: Vec<(Run, u64)>,
}

impl Effects {
    pub(crate) fn wake(&mut self, waker: &TaskWaker) {
        self.wakers.push(waker.clone());
    }

    pub(crate) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Schedules a wake-up for all callers of `Mesh::wait`, so that they check their conditions
    /// again. It is for changes of a member or a stream, which are rare.
    pub(crate) fn note_progress(&mut self) {
        self.has_progress = true;
    }

    /// Schedules a wake-up for the callers of `Mesh::wait` that need at most `version` from
    /// `member`.
    pub(crate) fn note_ack(&mut self, member: Run, version: u64) {
        self.acks.push((member, version));
    }
}
