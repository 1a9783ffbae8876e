//! The methods of a mesh's service.

use std::marker::PhantomData;

use chinwag::cluster::Epoch;
use chinwag::message;
use chinwag::messages::{Layouts, Method, Streaming};

use super::protocol::Protocol;

/// The RPC method by which a reader opens a long-lived stream of updates from another member (the
/// source). The source's first chunk is empty, and confirms the stream. A reader finishes its
/// sending direction to ask for [`Ending::Moved`].
pub(super) struct Attach<P>(PhantomData<P>);

impl<P: Protocol> Method for Attach<P> {
    type Request = Open;
    type Reply = Ending;
    const NAME: &'static str = "attach";
    const LAYOUTS: Layouts = Layouts::of_stream::<Self>();
}

impl<P: Protocol> Streaming for Attach<P> {
    type In = P::Request;
    type Out = P::Update;
}

/// The request that opens a stream. It has the epochs (start times) of the reading and the serving
/// node, so that a restart of either is detected.
#[message]
pub(super) struct Open {
    pub(super) reader: Epoch,
    pub(super) source: Epoch,
    /// The number in the [`Ending::Moved`] of the stream that this one continues.
    pub(super) resumes: Option<u64>,
}

/// The final reply of a stream that has ended without losing data.
#[message]
#[derive(Clone, Copy)]
pub(super) enum Ending {
    /// The source keeps the session, and the reader can resume it on another connection with this
    /// number.
    Moved(u64),
    /// The source has sent all its data, and is leaving the cluster.
    Finished,
}

/// A request that checks whether a member runs the extension, because the metadata that announces
/// it may not have arrived yet. A reader also checks by it whether its stream can move.
#[message(name = "probe", idempotent)]
pub(super) struct Probe;
