//! [`Content`]: the body and the attachments of an outgoing message (`docs/protocol.md` §5.3.5).
//!
//! The *trash* holds user buffers that are no longer needed. Dropping them can run user code, so
//! the driver drops them later, when it holds no lock.

use bytes::Bytes;
use smallvec::SmallVec;

use super::transmit::Transmit;
use crate::rpc::types::body::Body;
use crate::rpc::types::config::{ATTACHMENTS_MAX, COPY_LEN_MAX};
use crate::rpc::types::sizes::padded;
use crate::rpc::types::trash::Trash;

/// The maximum bytes of an encoded attachment table: a count, and one length each for the body and
/// the attachments.
pub(crate) const TABLE_LEN_MAX: usize = 1 + 4 * (1 + ATTACHMENTS_MAX);

/// The unsent bytes of a message: its body, then its attachments. `take` consumes them from the
/// front.
#[derive(Clone, Debug)]
pub(crate) struct Content {
    parts: SmallVec<Bytes, 1>,
    /// The index of the part to send next.
    at: usize,
}

/// Returns the length of a frame body made of `body_len` bytes and `attachments`, including the
/// padding between them.
pub(crate) fn content_len(body_len: usize, attachments: &[Bytes]) -> usize {
    attachments.iter().fold(body_len, |len, attachment| padded(len) + attachment.len())
}

impl Content {
    /// Collects `body` and `attachments` for sending.
    ///
    /// Empty buffers are not stored: an empty body goes to `trash` at once, and empty attachments
    /// are not cloned. `take` might never move a stored one to `trash`. It would then be dropped
    /// under the driver's lock, and dropping a buffer may run user code.
    pub(crate) fn new(body: Body<'_>, attachments: &[Bytes], trash: &mut Trash) -> Self {
        let mut parts = SmallVec::with_capacity(1 + attachments.len());
        if body.is_empty() {
            trash.put_body(body);
            parts.push(Bytes::new());
        } else {
            parts.push(body.into_bytes());
        }
        let kept = |part: &Bytes| if part.is_empty() { Bytes::new() } else { part.clone() };
        parts.extend(attachments.iter().map(kept));
        Self { parts, at: 0 }
    }

    /// Returns the remaining bytes, with every part but the last padded.
    pub(crate) fn len(&self) -> usize {
        content_len(self.parts[0].len(), &self.parts[1..])
    }

    /// Encodes the attachment count and the length of each part into `table`, and returns the used
    /// prefix. That is empty without attachments. Call it before `take`.
    pub(crate) fn encode_table<'a>(&self, table: &'a mut [u8; TABLE_LEN_MAX]) -> &'a [u8] {
        debug_assert!(
            self.at == 0 && self.parts.len() <= 1 + ATTACHMENTS_MAX,
            "checked when it was given"
        );
        if self.parts.len() == 1 {
            return &[];
        }
        table[0] = u8::try_from(self.parts.len() - 1).expect("there are at most 16");
        for (field, part) in table[1..].as_chunks_mut().0.iter_mut().zip(&self.parts) {
            let len =
                u32::try_from(part.len()).expect("bodies are checked against limits below 4 GiB");
            *field = len.to_le_bytes();
        }
        &table[..1 + 4 * self.parts.len()]
    }

    /// Moves the next `len` bytes, including padding, to the end of `out`. `len` must be a multiple
    /// of 16. Small pieces are copied, and their originals go to `trash`, which the driver drops
    /// outside its locks.
    pub(crate) fn take(&mut self, len: usize, out: &mut Transmit, trash: &mut Trash) {
        debug_assert!(len.is_multiple_of(16), "pieces keep the alignment");
        let mut left = len;
        while left > 0
            && let Some(part) = self.parts.get_mut(self.at)
        {
            let piece = part.split_to(part.len().min(left));
            let padding = padded(piece.len()) - piece.len();
            left -= piece.len() + padding;

            // Copying a small piece costs less than a slice of its own in the write. `encode` pads
            // the copy, but a piece that is written by reference needs its zeros added.
            if piece.len() <= COPY_LEN_MAX {
                out.encode(&[&piece]);
                trash.put(piece);
            } else {
                out.splice(piece);
                out.zeros(padding);
            }

            if part.is_empty() {
                self.at += 1;
            }
        }
        debug_assert_eq!(left, 0, "no more is taken than there is");
    }

    /// Moves the unsent parts to `trash`, which the driver drops outside its locks.
    pub(crate) fn discard(self, trash: &mut Trash) {
        trash.extend(self.parts);
    }
}
