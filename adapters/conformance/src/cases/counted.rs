//! [`Counted`]: a runtime wrapper that counts live tasks.

use std::io;
use std::mem::DropGuard;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chinwag::protocol::time::Now;
use chinwag::runtime::{BoxFuture, Listener, Runtime, Stream, Timer, UdpSocket};

/// A runtime that counts its tasks and delegates to an inner runtime. Clones share their counter.
#[derive(Clone)]
pub struct Counted {
    runtime: Arc<dyn Runtime>,
    tasks: Arc<AtomicUsize>,
}

impl Counted {
    /// Counts the tasks that are spawned through this on `runtime`.
    pub fn new(runtime: Arc<dyn Runtime>) -> Self {
        Self { runtime, tasks: Arc::default() }
    }

    /// Returns the number of tasks that have been spawned and not yet fully dropped.
    pub fn tasks(&self) -> usize {
        self.tasks.load(Ordering::SeqCst)
    }
}

impl Runtime for Counted {
    fn spawn(&self, task: BoxFuture<()>) {
        self.tasks.fetch_add(1, Ordering::SeqCst);
        let ends = DropGuard::new(self.tasks.clone(), |tasks| {
            tasks.fetch_sub(1, Ordering::SeqCst);
        });
        self.runtime.spawn(Box::pin(async move {
            // The guard is dropped last, so the count includes the task until its state is freed.
            let _ends = ends;
            task.await;
        }));
    }

    fn is_here(&self) -> bool {
        self.runtime.is_here()
    }

    fn now(&self) -> Now {
        self.runtime.now()
    }

    fn seed(&self) -> u64 {
        self.runtime.seed()
    }

    fn timer(&self) -> Box<dyn Timer> {
        self.runtime.timer()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn UdpSocket>>> {
        self.runtime.bind_udp(addr)
    }

    fn listen(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        self.runtime.listen(addr)
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        self.runtime.connect(addr)
    }

    fn lookup(&self, name: &str) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.runtime.lookup(name)
    }
}
