//! [`Executor`]: keeps the work on a log's file away from the runtime's threads.

/// The place where blocking work on a log's file runs.
pub(super) enum Executor {
    /// On the threads of `blocking`.
    Pool,
    /// In the caller's task.
    InPlace,
    /// In a task of the simulated node, which awaits the time that the disk takes.
    #[cfg(feature = "sim")]
    Simulated(chinwag_sim::disk::Disk),
}

impl Executor {
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        match self {
            Self::Pool => blocking::unblock(work).await,
            Self::InPlace => work(),
            #[cfg(feature = "sim")]
            Self::Simulated(disk) => disk.unblock(work).await,
        }
    }
}
