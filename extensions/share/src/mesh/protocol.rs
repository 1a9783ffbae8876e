//! [`Protocol`]: what an extension's streams carry. Its two machines do no I/O, and run under the
//! lock of the mesh.

use std::sync::Arc;
use std::task::Waker;

use chinwag::cluster::Epoch;
use chinwag::messages::{Described, Received};
use chinwag::{Code, Member, NodeId, Status};
use futures_util::task::AtomicWaker;

/// A member from one start to its end.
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

/// The types and machines of one extension. A *reader* opens a stream to a *source*.
pub(crate) trait Protocol: Sized + Send + Sync + 'static {
    /// The name of the service, and the key of the announcement in the metadata.
    const NAME: &'static str;
    /// Whether a stream is read to its end when its source has left the view in good order.
    const READS_LEAVERS: bool;
    /// A chunk from the reader.
    type Request: Described;
    /// A chunk from the source. The default one changes nothing.
    type Update: Described + Default;
    /// The machine that serves the streams of other members.
    type Source: Source<Self>;
    /// The machine that reads the streams of other members.
    type Sink: Sink<Self>;
}

/// The serving end of all streams. Between `attach` and `detach` no chunk is lost in either
/// direction, although the stream may move to another connection.
pub(crate) trait Source<P: Protocol>: Send {
    /// Begins a stream. Ringing `bell` has [`Source::poll_update`] called.
    fn attach(&mut self, reader: Run, bell: Bell);

    fn handle_request(
        &mut self,
        reader: Run,
        request: &Received<P::Request>,
        effects: &mut Effects,
    ) -> Result<(), Refusal>;

    fn poll_update(&mut self, reader: Run, effects: &mut Effects) -> Option<P::Update>;

    fn detach(&mut self, reader: Run, effects: &mut Effects);
}

/// The reading end of all streams. It follows one run of each member at a time.
pub(crate) trait Sink<P: Protocol>: Send {
    /// Begins a stream. Ringing `bell` has [`Sink::poll_request`] called.
    fn attach(&mut self, source: Run, bell: Bell);

    fn handle_update(
        &mut self,
        source: Run,
        update: &Received<P::Update>,
        effects: &mut Effects,
    ) -> Result<(), Refusal>;

    fn poll_request(&mut self, source: Run) -> Option<P::Request>;

    /// Ends the stream of `source`, which need not have begun.
    fn detach(&mut self, source: Run, how: Detached, effects: &mut Effects);

    /// Wakes the users' futures, because this node has left or ended.
    fn close(&mut self, effects: &mut Effects);
}

/// The way in which a reader loses its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detached {
    /// The stream has broken or cannot be opened. The reader goes on trying.
    Broken,
    /// The source has sent everything, and leaves.
    Finished,
    /// The run is no longer in the view, and has not finished.
    Gone,
}

/// The reason why a chunk is refused, which ends its stream.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal(pub(crate) String);

impl From<Refusal> for Status {
    fn from(Refusal(why): Refusal) -> Self {
        Self::new(Code::AppError, why)
    }
}

/// Wakes one task.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bell(Arc<AtomicWaker>);

impl Bell {
    /// Must be called before the state is locked, so that no change is missed.
    pub(crate) fn register(&self, waker: &Waker) {
        self.0.register(waker);
    }

    pub(super) fn ring(&self) {
        self.0.wake();
    }
}

/// Work that waits until the lock is released, because wakers and log subscribers are user code.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(super) bells: Vec<Bell>,
    pub(super) warnings: Vec<String>,
    pub(super) has_progress: bool,
}

impl Effects {
    pub(crate) fn ring(&mut self, bell: &Bell) {
        self.bells.push(bell.clone());
    }

    pub(crate) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Makes those who wait for members look again.
    pub(crate) fn note_progress(&mut self) {
        self.has_progress = true;
    }
}
