//! [`stop_signal`]: the request that a process should end.

mod forced_exit;

use std::io;

use chinwag::__private::simulated;
use chinwag::runtime::{Ambient as _, BoxFuture};

use crate::Tokio;

/// Returns a future that completes at SIGTERM or ctrl-C, for [`Node::run`](chinwag::Node::run).
/// Requires the feature `signal`.
///
/// From this call on, these signals no longer end the process, and the future misses none. On
/// Windows, it waits for ctrl-C. In a program of the simulator, it waits for the request to
/// terminate.
///
/// # Errors
/// The caller is not on a tokio runtime with I/O and time enabled, or the system refuses a handler.
pub fn stop_signal() -> io::Result<impl Future<Output = ()> + Send + Unpin> {
    if let Some(terminated) = simulated::terminated() {
        return Ok(terminated);
    }
    // Without a suitable runtime, tokio would panic.
    Tokio::current()?;
    listen()
}

/// Returns a future like [`stop_signal`], and also lets a second ctrl-C end the process at once,
/// with the exit code 130. Requires the feature `signal`.
///
/// The second ctrl-C must come a second or more after the first, because wrappers can pass one key
/// press on twice. From then on a line on stderr offers it. It works even if stderr or the caller's
/// runtime is blocked, and runs no destructor. SIGTERM never forces the exit. In a program of the
/// simulator, this is the same as [`stop_signal`].
///
/// # Errors
/// As [`stop_signal`], or the system refuses a thread.
pub fn stop_signal_or_exit() -> io::Result<impl Future<Output = ()> + Send + Unpin> {
    let stop = stop_signal()?;
    if simulated::terminated().is_none() {
        forced_exit::watch()?;
    }
    Ok(stop)
}

#[cfg(unix)]
fn listen() -> io::Result<BoxFuture<()>> {
    use std::task::Poll;

    use tokio::signal::unix::{SignalKind, signal};

    let mut signals = [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?];
    Ok(Box::pin(std::future::poll_fn(move |cx| {
        let has_arrived = signals.iter_mut().any(|signal| signal.poll_recv(cx).is_ready());
        if has_arrived { Poll::Ready(()) } else { Poll::Pending }
    })))
}

#[cfg(windows)]
fn listen() -> io::Result<BoxFuture<()>> {
    use std::sync::OnceLock;

    use tokio::signal::windows::{self, CtrlC};

    /// A listener that is never dropped. Without any, tokio passes ctrl-C on to the system's
    /// handler, which ends the process.
    static KEPT: OnceLock<CtrlC> = OnceLock::new();

    let kept = windows::ctrl_c()?;
    KEPT.get_or_init(|| kept);

    let mut ctrl_c = windows::ctrl_c()?;
    Ok(Box::pin(async move { _ = ctrl_c.recv().await }))
}
