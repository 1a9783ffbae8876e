//! [`ReadAhead`]: large reads from a socket, for a reader that asks for little at a time.
//!
//! rustls reads 4 KiB at most, so a message of 1 MiB would take 256 system calls.

use std::cell::Cell;
use std::io;
use std::ops::Range;

/// The size of the read buffer in bytes: four TLS records of the largest size, each with 22 bytes
/// of header, type and tag.
const BUFFER_LEN: usize = 4 * (16 * 1024 + 22);

thread_local! {
    /// The buffer that the connections of this thread use in turn.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A read buffer that a connection holds only while it has unread bytes.
#[derive(Default)]
pub(super) struct ReadAhead {
    buffer: Vec<u8>,
    unread: Range<usize>,
}

impl ReadAhead {
    pub(super) fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Fills the front of `out` with buffered bytes, or else by calling `read` on the socket.
    /// Returns the number of bytes.
    pub(super) fn read(
        &mut self,
        out: &mut [u8],
        read: impl FnOnce(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        if self.unread.is_empty() {
            self.buffer = SPARE.try_with(Cell::take).unwrap_or_default();
            self.buffer.resize(BUFFER_LEN, 0);
            self.unread = 0..read(&mut self.buffer).inspect_err(|_| self.return_buffer())?;
        }
        let len = out.len().min(self.unread.len());
        out[..len].copy_from_slice(&self.buffer[self.unread.start..][..len]);
        self.unread.start += len;
        if self.unread.is_empty() {
            self.return_buffer();
        }
        Ok(len)
    }

    /// Gives the buffer to this thread. If the thread is ending, the buffer is freed instead.
    fn return_buffer(&mut self) {
        let buffer = std::mem::take(&mut self.buffer);
        _ = SPARE.try_with(|spare| spare.set(buffer));
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    /// Reads all of `sent` in pieces of `piece_len`, and returns how often the socket was read.
    fn drain(ahead: &mut ReadAhead, sent: &[u8], piece_len: usize) -> usize {
        let mut socket = sent;
        let mut reads = 0;
        let mut out = vec![0; piece_len];
        let mut came = Vec::new();
        while let Ok(len) = ahead.read(&mut out, |buffer| {
            if socket.is_empty() {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            reads += 1;
            socket.read(buffer)
        }) {
            came.extend_from_slice(&out[..len]);
        }
        assert!(came == sent, "{} bytes in pieces of {piece_len}", sent.len());
        reads
    }

    #[test]
    fn bytes_arrive_in_order_whatever_their_lengths() {
        let bytes: Vec<u8> = (0..251).cycle().take(200_000).collect();
        for piece_len in [7, 4_096, 100_000] {
            let mut ahead = ReadAhead::default();
            for len in [1, 4_096, 100, 4_097, 69_632, 69_633, 200_000, 127, 128] {
                drain(&mut ahead, &bytes[..len], piece_len);
            }
        }
    }

    #[test]
    fn much_takes_few_reads_and_a_drained_connection_holds_no_buffer() {
        let mut ahead = ReadAhead::default();
        assert_eq!((drain(&mut ahead, &[1; 4_000], 4_096), ahead.buffer.capacity()), (1, 0));
        assert_eq!((drain(&mut ahead, &vec![2; 1 << 20], 4_096), ahead.buffer.capacity()), (16, 0));
    }

    #[test]
    fn unread_bytes_survive_the_reads_of_another_connection() {
        let mut one = ReadAhead::default();
        let mut other = ReadAhead::default();
        let mut out = [0];
        one.read(&mut out, |buffer| [1, 2].as_slice().read(buffer)).expect("it has bytes");
        drain(&mut other, &[9; 100], 7);
        one.read(&mut out, |_| unreachable!("a byte is unread")).expect("it has a byte");
        assert_eq!(out, [2]);
    }
}
