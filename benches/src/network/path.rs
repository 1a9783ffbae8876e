//! [`Path`]: two emulated hosts, between which every packet is delayed. The kernel's TCP thus sees
//! the distance, which it would not behind a relay.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::runtime::Handle;

/// The link between the two hosts, and their settings.
#[derive(Clone, Copy)]
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux emulates hosts"))]
pub(crate) struct Path {
    pub(crate) round_trip: Duration,
    /// The rate of each direction, if it is limited. Its queue holds the packets of one round trip.
    pub(crate) bits_per_second: Option<u32>,
    /// The size of the largest packet, in bytes.
    pub(crate) mtu: u32,
    pub(crate) buffers: Buffers,
}

/// The limits of a connection's buffers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Buffers {
    /// The defaults of Linux and of each library.
    Default,
    /// The recipe of `docs/data-centres.md`.
    Tuned,
}

/// The two ends of an emulated link. A measurement runs on the near host.
pub struct Ends {
    pub(crate) near: SocketAddr,
    /// A free address on the far host.
    pub far: SocketAddr,
    pub(crate) buffers: Buffers,
    far_runtime: Handle,
}

impl Ends {
    /// Runs `work` on the far host.
    pub async fn on_far_host<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        self.far_runtime.spawn(work).await.expect("it does not panic")
    }
}

impl Path {
    /// Runs `measurement` between two new hosts. Fails if this process may not create them.
    #[cfg(target_os = "linux")]
    pub(crate) fn run<F>(self, measurement: impl FnOnce(Ends) -> F) -> io::Result<f64>
    where
        F: Future<Output = f64> + Send + 'static,
    {
        use chinwag_hosts::{Bottleneck, Hosts, Line, addr};

        let switch = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let hosts = switch.block_on(async { Hosts::new(2) })?;
        let queue = self.round_trip;
        let bottleneck =
            self.bits_per_second.map(|bits_per_second| Bottleneck { bits_per_second, queue });
        let line = Line { delay: self.round_trip / 2, bottleneck, ..Line::default() };
        hosts.wire.set_between(&[1], &[2], line);
        let near = self.prepare(&hosts, 0)?;
        let far = self.prepare(&hosts, 1)?;
        let ends = Ends {
            near: (addr(1), 7000).into(),
            far: (addr(2), 7000).into(),
            buffers: self.buffers,
            far_runtime: far.handle().clone(),
        };
        Ok(switch.block_on(near.spawn(measurement(ends))).expect("it does not panic"))
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn run<F>(self, _measurement: impl FnOnce(Ends) -> F) -> io::Result<f64> {
        Err(io::Error::other("they need Linux"))
    }

    /// Sets up TCP on the host at index `place`, and returns a runtime whose thread runs there.
    #[cfg(target_os = "linux")]
    fn prepare(
        self,
        hosts: &chinwag_hosts::Hosts,
        place: usize,
    ) -> io::Result<tokio::runtime::Runtime> {
        let send_buffer = if self.buffers == Buffers::Tuned { 16 << 20 } else { 4 << 20 };
        let interface = hosts.interface(place);
        let mtu = self.mtu;
        // With a short queue, the device would drop the bursts of an unlimited link.
        let script = format!(
            "ip link set {interface} mtu {mtu} txqueuelen 20000
            echo 4096 16384 {send_buffer} >/proc/sys/net/ipv4/tcp_wmem
            echo 4096 131072 33554432 >/proc/sys/net/ipv4/tcp_rmem"
        );
        chinwag_hosts::run("nsenter", &[&hosts.entry(place), "sh", "-ec", &script])?;
        hosts.use_cubic(place)?;

        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        runtime.worker_threads(1).on_thread_start(hosts.thread_entry(place)).enable_all().build()
    }
}
