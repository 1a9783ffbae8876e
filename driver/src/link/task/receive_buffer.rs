//! [`ReceiveBuffer`]: raises the kernel's receive buffer of a link that carries bulk data.

use std::io;

use crate::base::runtime::Stream;

/// The received bytes at which the buffer is raised. Strangers and idle links bring fewer, so the
/// kernel spends no memory on them.
const RAISE_AT_LEN: u64 = 256 * 1024;

/// The progress of a stream towards a larger receive buffer.
#[derive(Default)]
pub(super) struct ReceiveBuffer {
    received_len: u64,
}

impl ReceiveBuffer {
    /// Counts `len` bytes that were read from `stream`, and raises its buffer once they are enough.
    /// After an error, the stream must be closed.
    #[inline]
    pub(super) fn handle_read(&mut self, stream: &dyn Stream, len: usize) -> io::Result<()> {
        if self.received_len >= RAISE_AT_LEN {
            return Ok(());
        }

        self.received_len += len as u64;
        if self.received_len >= RAISE_AT_LEN { stream.raise_receive_buffer() } else { Ok(()) }
    }
}
