//! [`Work`]: how the baseline encodes, handles and checks message bodies.

use std::hint::black_box;
use std::sync::Arc;

use bytes::Bytes;
use chinwag::Runtime;
use chinwag::messages::Payload;
use rkyv::rancor::Error;
use rkyv::util::AlignedVec;

use super::frames::{Body, COPY_LEN_MAX};
use crate::rpc::node::{Msg, MsgVec};

/// A reusable buffer for encoding.
pub(in crate::rpc) type Scratch = AlignedVec<16>;

/// A message, with the caller's and the server's processing of it.
pub(in crate::rpc) trait Work: Clone + Send + Sync + 'static {
    /// A message whose payload has `size` bytes.
    fn new(runtime: &Arc<dyn Runtime>, size: usize) -> Self;

    /// Returns the body of a request.
    fn request<'a>(&'a self, scratch: &'a mut Scratch) -> Body<'a>;

    /// Returns the answer to a request.
    fn handle(request: Bytes, scratch: &mut Scratch) -> Body<'_>;

    /// Panics unless the payload of `answer` has the expected length.
    fn check(&self, answer: &Bytes);
}

/// Raw bytes, without encoding.
impl Work for Bytes {
    fn new(_: &Arc<dyn Runtime>, size: usize) -> Self {
        vec![7; size].into()
    }

    fn request<'a>(&'a self, _: &'a mut Scratch) -> Body<'a> {
        if self.len() > COPY_LEN_MAX { Body::Owned(self.clone()) } else { Body::Borrowed(self) }
    }

    fn handle(request: Bytes, _: &mut Scratch) -> Body<'_> {
        Body::Owned(request)
    }

    fn check(&self, answer: &Bytes) {
        assert_eq!(answer.len(), self.len());
    }
}

/// A typed message that chinwag's contenders also use, with its echo handler.
pub(in crate::rpc) trait Echoed: Payload + Sized {
    /// A message whose payload has `size` bytes.
    fn new(size: usize) -> Self;

    /// Returns the answer to `request`, which lies in `bytes`.
    fn echo(request: &Self::Archived, bytes: &Bytes) -> Self;

    /// Bytes of the payload.
    fn size(archived: &Self::Archived) -> usize;
}

/// The minimum work for a typed call with a deadline: each message is encoded once and validated
/// once, and the caller reads the clock.
pub(in crate::rpc) struct Rkyv<M> {
    runtime: Arc<dyn Runtime>,
    message: Arc<M>,
    size: usize,
}

pub(in crate::rpc) type RkyvBytes = Rkyv<Msg>;
pub(in crate::rpc) type RkyvVec = Rkyv<MsgVec>;

impl<M> Clone for Rkyv<M> {
    fn clone(&self) -> Self {
        Self { runtime: self.runtime.clone(), message: self.message.clone(), size: self.size }
    }
}

impl<M: Echoed> Work for Rkyv<M> {
    fn new(runtime: &Arc<dyn Runtime>, size: usize) -> Self {
        Self { runtime: runtime.clone(), message: Arc::new(M::new(size)), size }
    }

    fn request<'a>(&'a self, scratch: &'a mut Scratch) -> Body<'a> {
        black_box(self.runtime.now());
        encode(&*self.message, self.size, scratch)
    }

    fn handle(request: Bytes, scratch: &mut Scratch) -> Body<'_> {
        encode(&M::echo(validate::<M>(&request), &request), request.len(), scratch)
    }

    fn check(&self, answer: &Bytes) {
        assert_eq!(M::size(validate::<M>(answer)), self.size);
    }
}

/// Encodes into a buffer that never has to grow. A long message takes the buffer with it.
fn encode<'a>(message: &impl Payload, size: usize, scratch: &'a mut Scratch) -> Body<'a> {
    const OTHER_FIELDS_LEN_MAX: usize = 64;
    let mut buffer = std::mem::take(scratch);
    buffer.clear();
    buffer.reserve_exact(size + OTHER_FIELDS_LEN_MAX);
    let buffer = rkyv::api::high::to_bytes_in::<_, Error>(message, buffer).expect("encoded");
    if buffer.len() > COPY_LEN_MAX {
        return Body::Owned(Bytes::from_owner(buffer));
    }
    *scratch = buffer;
    Body::Borrowed(scratch)
}

/// Headers and archives are multiples of 8 bytes long, so every body is aligned where it arrives.
fn validate<M: Payload>(bytes: &[u8]) -> &M::Archived {
    rkyv::access::<M::Archived, Error>(bytes).expect("an aligned archive")
}
