//! The methods of a mesh's service.

use std::marker::PhantomData;

use chinwag::cluster::Epoch;
use chinwag::message;
use chinwag::messages::{Layouts, Method, Streaming};

use super::protocol::Protocol;

/// Opens a standing stream. The source's first chunk is empty, and shows that it serves the stream.
/// A reader that finishes its direction asks for [`Ending::Moved`].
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

/// The runs at both ends of a stream.
#[message]
pub(super) struct Open {
    pub(super) reader: Epoch,
    pub(super) source: Epoch,
    /// The number in the [`Ending::Moved`] of the stream that this one continues.
    pub(super) resumes: Option<u64>,
}

/// The mark at the end of a stream that has lost nothing.
#[message]
#[derive(Clone, Copy)]
pub(super) enum Ending {
    /// The source keeps its place under this number, for a stream on another connection.
    Moved(u64),
    /// The source leaves the cluster.
    Finished,
}

/// Asks whether a member runs the extension, since its announcement may still be on its way.
#[message(name = "probe", idempotent)]
pub(super) struct Probe;
