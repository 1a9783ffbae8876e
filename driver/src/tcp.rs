//! The options of TCP that socket2 lacks.
#![allow(unsafe_code)] // See `set_option`.

use std::io;
#[cfg(target_os = "linux")]
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};

/// Limits the two ways in which the kernel delays the messages of `stream`. An adapter calls this
/// for each stream that it accepts or dials. It does nothing on other systems than Linux.
///
/// The kernel holds only 128 KiB that it has not sent yet. A small message cannot overtake those
/// bytes, and would otherwise wait behind megabytes of bulk data.
///
/// From Linux 6.15, TCP also retransmits at least once a second, so that `stream` moves again soon
/// after a partition. Otherwise the wait doubles with each loss, up to two minutes.
///
/// Such a kernel ends the connection if its data is unacknowledged, or the peer's window is full,
/// for 15 minutes. It also does so if a peer with a full window is unreachable for about 15 s.
///
/// The limit also shortens the life of a closed socket that still has unsent data. If the reader
/// then pauses for about 3 s, it gets a reset in place of the rest. So keep the stream open until
/// the peer has closed its end, as a leaving node does.
#[cfg(target_os = "linux")]
pub fn limit_tcp_backoff(stream: &impl AsFd) {
    /// The number of the option in `linux/tcp.h`.
    const TCP_RTO_MAX_MS: libc::c_int = 44;
    /// The lowest limit that the kernel accepts.
    const BACKOFF_MAX_MS: libc::c_int = 1_000;
    /// The default time after which Linux closes a connection with unacknowledged data. It is set
    /// explicitly, because Linux would otherwise derive 15 s from `BACKOFF_MAX_MS`.
    const UNACKNOWLEDGED_MAX_MS: libc::c_int = 15 * 60 * 1_000;
    /// The unsent bytes from which the socket takes no more. They last 10 ms at 100 Mbit/s. Bytes
    /// that are sent and unacknowledged do not count, so a far peer gets the same rate.
    const UNSENT_LEN_MAX: libc::c_int = 128 * 1024;

    set_tcp_option(stream.as_fd(), libc::TCP_NOTSENT_LOWAT, UNSENT_LEN_MAX);
    if set_tcp_option(stream.as_fd(), TCP_RTO_MAX_MS, BACKOFF_MAX_MS) {
        // The result is ignored: every kernel with `TCP_RTO_MAX_MS` also has `TCP_USER_TIMEOUT`.
        set_tcp_option(stream.as_fd(), libc::TCP_USER_TIMEOUT, UNACKNOWLEDGED_MAX_MS);
    }
}

/// Limits TCP's backoff and its unsent bytes on Linux. It does nothing on this system.
#[cfg(not(target_os = "linux"))]
pub fn limit_tcp_backoff<S>(_stream: &S) {}

/// Removes the limit that [`limit_tcp_backoff`] has set on the unsent bytes of `stream`. An adapter
/// calls this in [`Stream::lift_unsent_limit`](crate::runtime::Stream::lift_unsent_limit).
#[cfg(target_os = "linux")]
pub fn lift_tcp_unsent_limit(stream: &impl AsFd) {
    // With 0, the host's `net.ipv4.tcp_notsent_lowat` applies.
    set_tcp_option(stream.as_fd(), libc::TCP_NOTSENT_LOWAT, 0);
}

/// Removes the limit on a stream's unsent bytes on Linux. It does nothing on this system.
#[cfg(not(target_os = "linux"))]
pub fn lift_tcp_unsent_limit<S>(_stream: &S) {}

/// Raises the kernel's receive buffer of `stream` so that it takes at least 512 KiB. An adapter
/// calls this in [`Stream::raise_receive_buffer`](crate::runtime::Stream::raise_receive_buffer). It
/// does nothing on other systems than Linux, or if the kernel refuses.
///
/// Recent kernels can leave that buffer at its initial 128 KiB if each window arrives at once. A
/// far stream then carries 100 kB in a round trip. `SO_RCVBUF` would fix the size for good. A
/// low-water mark raises it, and lets the kernel raise it further.
///
/// # Errors
/// If the mark could not be removed again. Small messages then wake no reader, so close the stream.
#[cfg(target_os = "linux")]
pub fn raise_tcp_receive_buffer(stream: &impl AsFd) -> io::Result<()> {
    const RAISED_LEN: libc::c_int = 512 * 1024;

    let set_mark = |len| set_option(stream.as_fd(), libc::SOL_SOCKET, libc::SO_RCVLOWAT, len);
    match set_mark(RAISED_LEN) {
        Ok(()) => set_mark(1),
        Err(_) => Ok(()),
    }
}

/// Raises the kernel's receive buffer of a stream on Linux. It does nothing on this system.
///
/// # Errors
/// None on this system.
#[cfg(not(target_os = "linux"))]
pub fn raise_tcp_receive_buffer<S>(_stream: &S) -> io::Result<()> {
    Ok(())
}

/// Sets an option of TCP, and returns whether the kernel has accepted it.
#[cfg(target_os = "linux")]
fn set_tcp_option(socket: BorrowedFd<'_>, name: libc::c_int, value: libc::c_int) -> bool {
    set_option(socket, libc::IPPROTO_TCP, name, value).is_ok()
}

/// Sets the option `name` of the protocol `level`.
#[cfg(target_os = "linux")]
fn set_option(
    socket: BorrowedFd<'_>,
    level: libc::c_int,
    name: libc::c_int,
    value: libc::c_int,
) -> io::Result<()> {
    const LEN: libc::socklen_t = libc::c_int::BITS / 8;
    let pointer = (&raw const value).cast();
    // SAFETY: The borrow keeps the descriptor open. The kernel only reads `LEN` bytes at `pointer`,
    // which are those of `value`, and does not keep the pointer.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, pointer, LEN) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_kernel_takes_little_that_it_cannot_send_until_the_limit_is_lifted() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        socket2::SockRef::from(&listener).set_recv_buffer_size(16 * 1024).expect("it is small");
        let mut stream = TcpStream::connect(listener.local_addr().expect("bound")).expect("open");
        limit_tcp_backoff(&stream);
        stream.set_nonblocking(true).expect("a socket");
        let taken: usize = std::iter::from_fn(|| stream.write(&[0; 4096]).ok()).sum();
        assert!((1..300_000).contains(&taken), "{taken}");
        socket2::SockRef::from(&stream).set_send_buffer_size(1 << 20).expect("a socket");
        lift_tcp_unsent_limit(&stream);
        let more: usize = std::iter::from_fn(|| stream.write(&[0; 4096]).ok()).sum();
        assert!(more > 100_000, "{more}");
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a read that never wakes must not hang the test")]
    fn a_raised_receive_buffer_is_larger_and_still_wakes_its_reader_for_one_byte() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut writer = TcpStream::connect(listener.local_addr().expect("bound")).expect("open");
        let (mut reader, _) = listener.accept().expect("accepted");

        raise_tcp_receive_buffer(&reader).expect("the mark is removed");
        let len = socket2::SockRef::from(&reader).recv_buffer_size().expect("a socket");
        assert!(len >= 512 * 1024, "{len}");

        // A blocking read waits until it has as many bytes as the mark, or as fit.
        let (sender, has_read) = mpsc::channel();
        thread::spawn(move || sender.send(reader.read(&mut [0; 2])));
        writer.write_all(&[7]).expect("written");
        let read = has_read.recv_timeout(Duration::from_mins(1)).expect("the reader has woken");
        assert_eq!(read.expect("read"), 1);
    }
}
