//! Numbers of the protocol that the limits are derived from.

use super::config::{ALIGN, CHUNK_LEN_DEFAULT};

/// The stream versions this build speaks, lowest and highest. Peers use the highest both speak
/// (§5.1).
pub const STREAM_VERSION_MIN: u8 = 1;
/// The highest version of the stream protocol supported; see [`STREAM_VERSION_MIN`].
pub const STREAM_VERSION_MAX: u8 = 1;

/// Lanes there are.
pub(crate) const LANES: u8 = 4;

/// Depths that have shares of their own. The last one is also that of all deeper calls.
pub(crate) const LEVELS: usize = 8;

/// `len` rounded up to a multiple of [`ALIGN`].
pub(crate) const fn padded(len: usize) -> usize {
    len.next_multiple_of(ALIGN)
}

/// What a message is charged beside its padded body: about what its event takes in memory, so that
/// a flood of empty chunks is bounded.
pub(crate) const MESSAGE_CHARGE: usize = 128;

/// What a message with a body of this length is charged (§5.12.1).
#[inline]
pub(crate) fn charge_of(body_len: usize) -> u32 {
    u32::try_from(padded(body_len) + MESSAGE_CHARGE)
        .expect("bodies are checked against limits below 4 GiB")
}

/// The largest chunk of a call that declares this one (§5.12.5).
pub(crate) const fn chunk_len_max(declared: u32) -> u32 {
    if declared == 0 { CHUNK_LEN_DEFAULT } else { declared }
}
