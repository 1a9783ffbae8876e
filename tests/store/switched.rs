//! [`Switched`]: the hooks of a disk that a test can hang, fail and repair.

use std::io;
use std::sync::{Arc, Mutex};

use chinwag::NodeRuntime;
use chinwag_sim::secs;
use chinwag_tests::hooked::{Call, Hooks};
use tokio::sync::Notify;

/// Hangs or fails the calls as its switch says. It lets `keyspaces` and `load_mark` pass.
pub(crate) struct Switched(pub(crate) Arc<Switch>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DiskState {
    #[default]
    Working,
    /// Reads and writes wait.
    Hung,
    /// Writes wait.
    HungInWrites,
    /// Each write takes a second.
    Slow,
    /// Reads and writes fail.
    Failed,
    /// Writes fail.
    Full,
}

impl DiskState {
    pub(crate) const SICK: [Self; 4] = [Self::Hung, Self::HungInWrites, Self::Failed, Self::Full];
}

/// The state of one disk, which a test can change while the disk is in use.
#[derive(Default)]
pub(crate) struct Switch {
    state: Mutex<DiskState>,
    changed: Notify,
}

impl Switch {
    pub(crate) fn set(&self, state: DiskState) {
        *self.state.lock().expect("whole") = state;
        self.changed.notify_waiters();
    }

    async fn allows_read(&self) -> io::Result<()> {
        use DiskState::{Full, HungInWrites, Slow, Working};
        self.allows(&[Working, HungInWrites, Slow, Full]).await
    }

    async fn allows_write(&self) -> io::Result<()> {
        self.allows(&[DiskState::Working]).await
    }

    async fn allows(&self, harmless: &[DiskState]) -> io::Result<()> {
        loop {
            let changed = self.changed.notified();
            let state = *self.state.lock().expect("whole");
            match state {
                _ if harmless.contains(&state) => return Ok(()),
                DiskState::Slow => {
                    NodeRuntime::current().sleep(secs(1)).await;
                    return Ok(());
                }
                DiskState::Failed | DiskState::Full => return Err(io::Error::other("a bad disk")),
                _ => changed.await,
            }
        }
    }
}

impl Hooks for Switched {
    type Error = io::Error;
    type State = ();

    async fn before(&self, call: Call<'_>) -> io::Result<()> {
        if call.is_write() {
            self.0.allows_write().await?;
        } else if call.reads_documents() {
            self.0.allows_read().await?;
        }
        Ok(())
    }
}
