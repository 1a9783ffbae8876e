//! A runtime whose timers fire late, as the contract of [`Timer`] allows.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Duration;

use chinwag_tokio::Tokio;
use chinwag_tokio::chinwag::runtime::{BoxFuture, Listener, Runtime, Stream, Timer, UdpSocket};
use chinwag_tokio::protocol::time::{Instant, Now};

/// A wrapper of a runtime or a timer that makes timers fire late by the given duration.
pub(crate) struct Late<T>(pub(crate) T, pub(crate) Duration);

impl Runtime for Late<Tokio> {
    fn now(&self) -> Now {
        self.0.now()
    }

    fn seed(&self) -> u64 {
        self.0.seed()
    }

    fn spawn(&self, task: BoxFuture<()>) {
        self.0.spawn(task);
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(Late(self.0.timer(), self.1))
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn UdpSocket>>> {
        self.0.bind_udp(addr)
    }

    fn listen(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        self.0.listen(addr)
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        self.0.connect(addr)
    }

    fn lookup(&self, name: &str) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.0.lookup(name)
    }
}

impl Timer for Late<Box<dyn Timer>> {
    fn reset(&mut self, deadline: Instant) {
        self.0.reset(deadline + self.1);
    }

    fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.0.poll_expired(cx)
    }
}
