//! [`World::processes`]: hosts that run a program from its start to its exit.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use chinwag::{Config, Event};
use chinwag_core::membership::Membership;

use super::handles::Handles;
use super::world::{ClusterOrder, World};
use crate::base::host::HostId;
use crate::checker::views::OwnState;
use crate::disk::Disk;
use crate::node::{Program, StackReport, Startup, Supervisor, VirtualTimer};

impl World {
    /// Runs `main` on `count` hosts, as the whole life of each process. The process ends with all
    /// its tasks when `main` returns. The [guide] has an example.
    ///
    /// [guide]: https://github.com/chinwag-rs/chinwag/blob/main/docs/simulation.md
    ///
    /// This call waits until each host has been [ready](Process::ready) once, or has ended for
    /// good. It returns the values that they have passed there. If faults have begun, a host may be
    /// down again by then. It does not wait until the nodes see each other.
    ///
    /// In `main` and its tasks, `Node::builder(..).start()` and `Guest::builder(..).connect()` of
    /// any adapter run on the simulated host. So the program chooses its node's id, settings and
    /// seeds, and the oracles check that node.
    ///
    /// - Listen on `0.0.0.0`, and find other hosts by a [name](World::name). Host 3 is also called
    ///   `node3`, which `Identity::of_host` returns.
    /// - A process has at most one member at a time, and all members have one cluster name. A
    ///   program without a node, such as a mock database, suffers the same faults.
    ///
    /// [`At::leave`](super::At::leave) and a rolling restart ask the process to
    /// [terminate](Process::terminated). The `supervisor` kills it after a grace period, and may
    /// restart a program that ends by itself. [`World::shut_down`] ends it without asking.
    ///
    /// # Limits
    /// - Hosts and restarts share statics, thread-local values, the environment and the global log
    ///   subscriber.
    /// - `member_file` and `keyring_file` are ignored, with a warning.
    /// - The world cannot change the builder. So [`World::regions`] sets no data centre, the faults
    ///   `Twin` and `Foreign` do not happen, and a crash has neither `moves` nor `keeps_clock`.
    /// - An address cannot move to another host. Move a name, or restart the host with another id.
    ///
    /// # Panics
    /// If the world already has a cluster. The test fails in these cases:
    /// - `main` returns an error, unless it was asked to terminate or the supervisor restarts it.
    /// - A ready program is asked to terminate, and returns `Ok` without a `leave` of its node.
    /// - This call waits five minutes for a host, not counting the time of random faults.
    /// - A program is not ready in the time of [`converges_within`](super::Calm::converges_within).
    /// - The story ends while a program still fails to start, 10 s or more after [`World::calm`].
    ///   An error in its first 2 s counts as that, even if it was ready. This is not checked if a
    ///   fault has outlasted or followed the calm, or the story has stopped a process since.
    /// - A program is in a [crash loop](crate::Finding::CrashLoop), or its
    ///   [shutdown](crate::Finding::Shutdown) fails.
    pub async fn processes<T, E, F>(
        &self,
        count: usize,
        supervisor: Supervisor,
        main: impl Fn(Process<T>) -> F + Send + Sync + 'static,
    ) -> Handles<T>
    where
        T: Send + 'static,
        E: Display,
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        let handles = Handles::new(self.clone());
        let own_handles = handles.clone();
        let program: Program = Arc::new(move |host| {
            let world = own_handles.world.clone();
            let number = world.engine().state().host_state(host).process;
            let disk = world.disk(host.get());
            let guard = own_handles.guard(host);
            let running = main(Process { handles: own_handles.clone(), host, number, disk });

            Box::pin(async move {
                // The end of the process drops this task, and with it the program's value.
                let _guard = guard;
                let result = running.await.map_err(|error| format!("{error:#}"));

                // A slow disk blocks a process only from its next await, so add one.
                if world.engine().state().is_in_disk(host) {
                    world.run_for(Duration::from_nanos(1)).await;
                }
                result
            })
        });

        let returned = handles.clone();
        let has_returned = Arc::new(move |host| returned.has(host));
        let startup = Startup::Program { program, has_returned, supervisor };
        self.create_hosts(ClusterOrder { count, config: Config::lan(), startup }).await;

        let was_ready = |host| self.engine().state().host_state(host).last_ready_process.is_some();
        self.wait_for_first_starts(count, was_ready).await;
        handles
    }
}

/// A program's handle of its own process: see [`World::processes`]. `T` is the value that it gives
/// to the story. Clones are cheap.
pub struct Process<T> {
    handles: Handles<T>,
    host: HostId,
    /// The number of the process among those of its host.
    number: u32,
    disk: Disk,
}

impl<T> Process<T> {
    /// Returns the index of the host.
    pub const fn host(&self) -> u32 {
        self.host.get()
    }

    /// Returns [`World::original_host`] of this host. Choose the program's role by it.
    pub fn original_host(&self) -> u32 {
        self.handles.world.original_host(self.host())
    }

    /// Returns the host's disk.
    pub fn disk(&self) -> Disk {
        self.disk.clone()
    }

    /// Reports that the start is complete. The story gets `value` from [`Handles::get`] until the
    /// process ends. A second call replaces the value.
    pub fn ready(&self, value: T) {
        let mut state = self.handles.world.engine().state();
        let now = state.env.now;
        let host_state = state.host_state(self.host);

        // A handle can outlive its process, and must not report the start of a later one.
        if host_state.process == self.number {
            host_state.last_ready_process = Some(self.number);
            host_state.first_ready_at.get_or_insert(now);
            drop(state);
            self.handles.put_of_program(self.host, value);
        }
    }

    /// Has the oracles of membership check the `Stack` that this process drives. Call it in each
    /// poll in which the view has changed, once all output is taken. `events` are those since the
    /// last call.
    #[doc(hidden)]
    pub fn report_stack(&self, membership: &Membership, events: Vec<Event>) {
        let word = OwnState::new(membership.has_left(), &membership.stats());
        let report = StackReport { view: membership.snapshot(), word, events };
        self.handles.world.engine().state().programs.stack_reports.push(report);
    }

    /// Waits until the process is asked to terminate, as by SIGTERM. It returns at once if that has
    /// already happened. Any number of tasks can wait, and it is cancel safe.
    pub fn terminated(&self) -> impl Future<Output = ()> + Send + Unpin + use<T> {
        let engine = self.handles.world.engine();
        let timer = VirtualTimer::new(engine, None);
        engine.state().expire_at_termination(self.host, self.number, timer.id());
        timer
    }
}

impl<T> Clone for Process<T> {
    fn clone(&self) -> Self {
        Self { handles: self.handles.clone(), disk: self.disk(), ..*self }
    }
}

impl<T> fmt::Debug for Process<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Process").field("host", &self.host).finish_non_exhaustive()
    }
}
