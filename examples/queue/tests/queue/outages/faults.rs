//! [`Failure`]: a fault of one host or one link, which lasts until the world is calmed.

use std::time::Duration;

use chinwag::sim::fault::{DiskFault, Fault, Quality};
use chinwag::sim::secs;

use super::cluster::{Cluster, Hosts};

pub(crate) const HANGS: DiskFault = DiskFault::SlowSyncs(Duration::MAX);

#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    pub(super) host: u32,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Kill,
    PowerOff,
    Pause,
    Disk(DiskFault),
    /// Nothing passes between the host and this other one.
    CutFrom(u32),
    /// Nothing passes from the host to this other one.
    UnheardBy(u32),
    /// The host reaches no other node. Like the next two, this spares the guest's link.
    Isolated,
    NoTcp,
    NoUdp,
    NoLargePackets,
    NoDescriptors,
}

impl Kind {
    /// Returns the kinds to draw from. Those that most often outlast a repair occur repeatedly.
    pub(super) fn all(other: u32) -> Vec<Self> {
        let mut all = vec![
            Self::Kill,
            Self::PowerOff,
            Self::Pause,
            Self::Disk(DiskFault::Full),
            Self::Disk(DiskFault::Failing),
            Self::Disk(DiskFault::FailingSyncs),
            Self::Disk(DiskFault::SlowSyncs(secs(8))),
            Self::UnheardBy(other),
            Self::Isolated,
            Self::NoTcp,
            Self::NoUdp,
            Self::NoLargePackets,
            Self::NoDescriptors,
        ];
        all.extend([Self::Disk(HANGS), Self::CutFrom(other)].repeat(4));
        all
    }
}

impl Failure {
    pub(super) fn begin(self, cluster: &Cluster) {
        let host = self.host;
        let now = || cluster.world.now_goes_wrong();
        let peers = Vec::from_iter(cluster.hosts().filter(|it| *it != host));
        let degrade_links = |quality: Quality| {
            for (from, to) in [(vec![host], peers.clone()), (peers.clone(), vec![host])] {
                now().fault(Fault::Link { from, to, quality });
            }
        };
        match self.kind {
            Kind::Kill => now().kill(host),
            Kind::PowerOff => now().power_off(host),
            Kind::Pause => now().pause(host),
            Kind::Disk(fault) => now().disk(host, fault),
            Kind::CutFrom(other) => now().partition([host], [other]),
            Kind::UnheardBy(other) => now().one_way([host], [other]),
            Kind::Isolated => now().partition([host], peers),
            Kind::NoTcp => degrade_links(Quality { no_streams: true, ..Quality::default() }),
            Kind::NoUdp => degrade_links(Quality { no_datagrams: true, ..Quality::default() }),
            Kind::NoLargePackets => now().lose_packets_over(host, 600),
            Kind::NoDescriptors => now().fault(Fault::NoDescriptors(host)),
        }
    }

    /// Returns the ends of the broken link, or `None` if the host itself is faulty.
    pub(super) fn link(self) -> Option<Hosts> {
        match self.kind {
            Kind::CutFrom(other) | Kind::UnheardBy(other) => Some([self.host, other].into()),
            _ => None,
        }
    }
}
