//! [`Regions`]: where hosts are, and how far apart.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag_core::__driver::excerpt;

use crate::base::host::HostId;

/// The region of each host, and the round trips between regions. By default there are no regions,
/// and all hosts share one local network.
#[derive(Debug, Default)]
pub(crate) struct Regions {
    names: Vec<String>,
    /// Each host's index into `names`.
    of_host: BTreeMap<HostId, usize>,
    /// The round trips, by the indices of two regions in either order.
    round_trips: BTreeMap<(usize, usize), Duration>,
}

/// A mistake in the description of regions.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegionsError {
    #[error("the region {0:?} is listed twice")]
    RegionTwice(String),
    #[error("host {0} is listed twice")]
    HostTwice(u32),
    #[error("host {0} is in no region")]
    HostMissing(u32),
    #[error("there is no host {host} among {hosts}, counted from 0")]
    HostUnknown { host: u32, hosts: u32 },
    #[error("a round trip names {0:?}, which is no region")]
    RegionUnknown(String),
    #[error("the round trip between {0:?} and {1:?} is listed twice")]
    RoundTripTwice(String, String),
    #[error("the round trip between {0:?} and {1:?} is missing")]
    RoundTripMissing(String, String),
    #[error("the round trip between {0:?} and {1:?} is longer than {ROUND_TRIP_MAX:?}")]
    RoundTripTooLong(String, String),
}

/// The longest round trip. A cluster has no longer than this to form.
const ROUND_TRIP_MAX: Duration = Duration::from_mins(1);

impl Regions {
    pub(crate) fn new(
        regions: &[(&str, &[u32])],
        round_trips: &[(&str, &str, Duration)],
    ) -> Result<Self, RegionsError> {
        let mut new = Self::default();
        for &(name, hosts) in regions {
            new.add_region(name, hosts)?;
        }
        for &(one, other, time) in round_trips {
            new.add_round_trip(one, other, time)?;
        }

        // Every two regions need a round trip.
        for (b, &(other, _)) in regions.iter().enumerate() {
            for (a, &(one, _)) in regions[..b].iter().enumerate() {
                if !new.round_trips.contains_key(&(a, b)) {
                    return Err(RegionsError::RoundTripMissing(excerpt(one), excerpt(other)));
                }
            }
        }
        Ok(new)
    }

    fn add_region(&mut self, name: &str, hosts: &[u32]) -> Result<(), RegionsError> {
        if self.index_of(name).is_ok() {
            return Err(RegionsError::RegionTwice(excerpt(name)));
        }

        for &host in hosts {
            if self.of_host.insert(HostId::new(host), self.names.len()).is_some() {
                return Err(RegionsError::HostTwice(host));
            }
        }
        self.names.push(name.into());
        Ok(())
    }

    fn add_round_trip(
        &mut self,
        one: &str,
        other: &str,
        time: Duration,
    ) -> Result<(), RegionsError> {
        let a = self.index_of(one)?;
        let b = self.index_of(other)?;
        if time > ROUND_TRIP_MAX {
            return Err(RegionsError::RoundTripTooLong(excerpt(one), excerpt(other)));
        }
        if self.round_trips.contains_key(&(a, b)) {
            return Err(RegionsError::RoundTripTwice(excerpt(one), excerpt(other)));
        }

        self.round_trips.extend([((a, b), time), ((b, a), time)]);
        Ok(())
    }

    fn index_of(&self, name: &str) -> Result<usize, RegionsError> {
        let index = self.names.iter().position(|known| known == name);
        index.ok_or_else(|| RegionsError::RegionUnknown(excerpt(name)))
    }

    /// Checks that the regions hold exactly the hosts `0..hosts`.
    pub(crate) fn check_hosts(&self, hosts: u32) -> Result<(), RegionsError> {
        if let Some((&host, _)) = self.of_host.range(HostId::new(hosts)..).next() {
            return Err(RegionsError::HostUnknown { host: host.get(), hosts });
        }
        if let Some(host) = (0..hosts).find(|host| !self.of_host.contains_key(&HostId::new(*host)))
        {
            return Err(RegionsError::HostMissing(host));
        }
        Ok(())
    }

    /// Returns the data centre of the node on `host`: its region, or else `eu` and `us` by turns.
    pub(crate) fn data_center(&self, host: HostId) -> &str {
        let by_turns = ["eu", "us"][host.index() % 2];
        self.of_host.get(&host).map_or(by_turns, |&region| &self.names[region])
    }

    /// Returns the one-way latency between two hosts, or `None` if they share a local network.
    pub(super) fn latency(&self, from: HostId, to: HostId) -> Option<Duration> {
        let pair = (*self.of_host.get(&from)?, *self.of_host.get(&to)?);
        self.round_trips.get(&pair).map(|round_trip| *round_trip / 2)
    }
}
