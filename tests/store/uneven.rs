//! [`Uneven`]: the hooks of a storage whose writes take a random time of up to `write_time_max`.

use std::sync::Arc;
use std::time::Duration;

use chinwag::NodeRuntime;
use chinwag_tests::hooked::{Call, Hooks};
use tokio::sync::RwLock;

pub(crate) struct Uneven {
    pub(crate) runtime: NodeRuntime,
    pub(crate) write_time_max: Duration,
    /// Writes hang while a test holds this lock for writing.
    pub(crate) hang: Arc<RwLock<()>>,
}

impl Hooks for Uneven {
    type Error = !;
    type State = ();

    async fn before(&self, call: Call<'_>) -> Result<(), !> {
        if call.is_write() {
            drop(self.hang.read().await);
            let percent = self.runtime.rng().below(101);
            self.runtime.sleep(self.write_time_max * percent / 100).await;
        }
        Ok(())
    }
}
