//! [`World::must_reach`] and [`World::note`]: the story's view of what its program does.

use super::world::World;

impl World {
    /// Demands that some seed of this test reaches the [point](chinwag::point) `name`. Call it at
    /// the beginning of the story.
    ///
    /// ```
    /// # use front_door as chinwag;
    /// use chinwag::sim::{Process, Supervisor, check};
    ///
    /// async fn run(process: Process<()>) -> std::io::Result<()> {
    ///     if !process.disk().exists("state")? {
    ///         chinwag::point("the disk is empty").await;
    ///     }
    ///     process.ready(());
    ///     process.terminated().await;
    ///     Ok(())
    /// }
    ///
    /// check(0..3, |world| async move {
    ///     world.must_reach("the disk is empty");
    ///     world.processes(1, Supervisor::default(), run).await;
    /// });
    /// ```
    ///
    /// If all seeds pass and none has reached the point, [`check`](super::check) panics with its
    /// name. A replay does not, nor does a run for which `SIM_SEEDS` names fewer seeds than the
    /// test. Points count from the call that starts the hosts, but not in the `Drop` of a process
    /// that has ended.
    pub fn must_reach(&self, name: &str) {
        self.orders(|orders| orders.demanded_points.insert(name.to_owned()));
    }

    /// Writes a line into the report and the timeline of a failing run. Use it for the values that
    /// explain a failure, such as what a client has sent. The check of determinism does not compare
    /// these lines.
    ///
    /// # Panics
    /// Before the call that starts the hosts.
    pub fn note(&self, text: &str) {
        self.engine().state().log_note(text);
    }
}
