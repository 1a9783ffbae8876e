//! Protocol constants and size calculations from which the limits are derived.

use super::config::{ALIGN, CHUNK_LEN_DEFAULT};

/// The lowest version of the stream protocol that this build supports. Peers use the highest
/// version that both support (§5.1).
pub(crate) const STREAM_VERSION_MIN: u8 = 1;
/// The highest version of the stream protocol supported. The lowest is 1.
pub const STREAM_VERSION_MAX: u8 = 1;

/// The number of lanes per direction. Each lane carries the fragments of one message at a time.
pub(crate) const LANES: u8 = 4;

/// The number of call depths (how many handlers a call is nested in) whose capacity is tracked
/// separately, so that nested calls do not deadlock. Deeper calls count as the last depth.
pub(crate) const LEVELS: usize = 8;

/// Returns `len` rounded up to a multiple of [`ALIGN`].
pub(crate) const fn padded(len: usize) -> usize {
    len.next_multiple_of(ALIGN)
}

/// Bytes of overhead that each message counts against budgets and windows, beside its padded body.
/// That is about the size of its event, so that a flood of empty chunks is bounded too.
pub(crate) const MESSAGE_CHARGE: usize = 128;

/// Returns the bytes that a message counts against budgets and windows: its padded body plus a
/// fixed overhead (§5.12.1).
#[inline]
pub(crate) fn charge_of(body_len: usize) -> u32 {
    u32::try_from(padded(body_len) + MESSAGE_CHARGE)
        .expect("bodies are checked against limits below 4 GiB")
}

/// Returns a call's chunk size limit in bytes: `declared`, or the default if that is 0 (§5.12.5).
pub(crate) const fn chunk_len_max(declared: u32) -> u32 {
    if declared == 0 { CHUNK_LEN_DEFAULT } else { declared }
}
