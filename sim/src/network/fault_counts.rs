//! [`FaultCounts`]: the number of payloads that each network fault has affected.

/// The number of payloads that each family of network faults has affected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts {
    /// The number of datagrams lost at random, including those lost in bursts.
    pub lost: u64,
    /// The number of datagrams and stream segments lost in bursts.
    pub burst: u64,
    /// The number of datagrams that arrived twice.
    pub duplicated: u64,
    /// The number of datagrams that were delayed so that later ones could overtake them.
    pub reordered: u64,
    /// The number of datagrams that arrived with a flipped bit.
    pub corrupted: u64,
    /// The number of datagrams that were truncated.
    pub truncated: u64,
    /// The number of datagrams dropped for exceeding the link's MTU.
    pub too_long: u64,
    /// The number of datagrams dropped by a link that blocks all datagrams.
    pub silenced: u64,
    /// The number of datagrams that crossed a link with extra delay.
    pub delayed: u64,
    /// The number of payloads stopped by a partition, by kind: two-way, one-way, flapping.
    pub cut: [u64; 3],
    /// The number of payloads that queued for a link of limited bandwidth, or were dropped there.
    pub queued: u64,
    /// The number of stream segments that were retransmitted.
    pub retransmitted: u64,
    /// The number of payloads that vanished on a half-open stream.
    pub half_open: u64,
    /// The number of streams that were reset.
    pub reset: u64,
    /// The counts of faults that affect only streams: blocked payloads, dropped connection
    /// attempts, refused attempts, and attempts that a proxy accepted.
    pub planes: [u64; 4],
}

impl FaultCounts {
    /// Returns the name of a fault family whose count has risen since `before`, or `"lost"` if none
    /// has. The trace gives it as the reason for a lost payload.
    pub fn since(&self, before: &Self) -> &'static str {
        let pairs = self.by_family().into_iter().zip(before.by_family());
        let mut risen = pairs.filter(|((_, now), (_, was))| now > was);
        risen.next_back().map_or("lost", |((family, _), _)| family)
    }

    /// Returns how often each family has taken effect, with its name in
    /// [`FAMILIES`](crate::fault::families::FAMILIES) or `ODD_FAMILIES`.
    pub fn by_family(&self) -> [(&'static str, u64); 19] {
        [
            ("loss", self.lost + self.retransmitted - self.burst),
            ("burst", self.burst),
            ("delay", self.delayed),
            ("duplicate", self.duplicated),
            ("reorder", self.reordered),
            ("corrupt", self.corrupted),
            ("truncate", self.truncated),
            ("mtu", self.too_long),
            ("no_datagrams", self.silenced),
            ("partition", self.cut[0]),
            ("one_way", self.cut[1]),
            ("flapping", self.cut[2]),
            ("bandwidth", self.queued),
            ("half_open", self.half_open),
            ("stream_reset", self.reset),
            ("no_streams", self.planes[0]),
            ("opens_lost", self.planes[1]),
            ("opens_refused", self.planes[2]),
            ("proxy", self.planes[3]),
        ]
    }
}
