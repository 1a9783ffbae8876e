//! [`World::programs`] and [`World::name`]: hosts that run a program's own start-up code.

use std::fmt::Display;
use std::future::pending;
use std::sync::Arc;

use chinwag::Config;

use super::handles::Handles;
use super::world::{ClusterOrder, Start, World};
use crate::node::{Program, Startup};

impl World {
    /// Runs `program` on `count` hosts, like [`World::processes`], which can do all that this does.
    /// `program` gets the host's index, and returns once it has started. The call returns those
    /// values.
    ///
    /// Spawn the program's loops. Keep its node in the returned value or in a task, because
    /// [`World::node`] does not keep it alive. A process ends by a crash,
    /// [`At::leave`](super::At::leave), [`World::shut_down`] or a restart. It outlives a node that
    /// it ends itself, until [`World::start`] replaces it.
    ///
    /// # Panics
    /// If the world already has a cluster. The test fails if a program ever returns an error, or if
    /// this call waits five minutes for one, not counting the time of random faults. If a fault
    /// without an end keeps a host from starting, the call returns without that host's value.
    #[doc(hidden)]
    pub async fn programs<T, E, F>(
        &self,
        count: usize,
        program: impl Fn(u32) -> F + Send + Sync + 'static,
    ) -> Handles<T>
    where
        T: Send + 'static,
        E: Display,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let program: Start<u32, T> = Box::new(move |host| {
            let starting = program(host);
            Box::pin(async move { starting.await.map_err(|error| format!("{error:#}")) })
        });
        self.start_programs(count, program).await
    }

    async fn start_programs<T: Send + 'static>(
        &self,
        count: usize,
        program: Start<u32, T>,
    ) -> Handles<T> {
        let handles = Handles::new(self.clone());
        let own_handles = handles.clone();
        let process: Program = Arc::new(move |host| {
            let starting = program(host);
            let handles = own_handles.clone();
            Box::pin(async move {
                let value = starting.await?;
                handles.put_of_program(host, value);
                // The end of the process drops this task, and with it the value.
                let _guard = handles.guard(host);
                pending().await
            })
        });

        let returned = handles.clone();
        let has_returned = Arc::new(move |host| returned.has(host));
        let startup = Startup::Program { program: process, has_returned, supervisor: None };
        self.create_hosts(ClusterOrder { count, config: Config::lan(), startup }).await;

        self.wait_for_first_starts(count, |host| handles.has(host)).await;
        handles
    }

    /// Makes the DNS name `name` resolve to the addresses of `hosts`, whether or not they run. A
    /// later call replaces the list, and an empty list makes look-ups fail.
    ///
    /// # Panics
    /// If `name` is no host name, for example because it has a port. Also if a host does not exist,
    /// once the world has its hosts.
    #[track_caller]
    pub fn name(&self, name: &str, hosts: impl IntoIterator<Item = u32>) {
        let is_allowed =
            |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.' | '_');
        assert!(
            name.chars().all(is_allowed) && name.contains(char::is_alphabetic),
            "`World::name` takes a host name without a port, such as \"db\", and not {name:?}"
        );

        let hosts = Vec::from_iter(hosts);
        if self.has_cluster() {
            for &host in &hosts {
                self.require_host(host);
            }
            self.engine().state().names.set_alias(name, hosts);
        } else {
            self.orders(|orders| orders.names.insert(name.to_owned(), hosts));
        }
    }
}
