//! Finds the address to advertise for a node that listens on all interfaces and has none
//! configured.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::task::Poll;
use std::time::Duration;

use crate::base::limits::{LOOKUP_TIMEOUT, LOOKUPS_MAX};
use crate::base::runtime::{Alarm, Runtime};
use crate::life::seeds::{SeedList, Source};
use crate::node::start_error::StartError;

/// How long the address search waits for the remaining seed look-ups after one seed has a route.
const LOOKUP_GRACE: Duration = Duration::from_secs(1);

/// An address of this host, and why it was chosen.
pub(super) struct OwnAddress {
    pub(super) ip: IpAddr,
    pub(super) reason: &'static str,
}

/// Returns the IP address to advertise: the source address of this host's routes to the seeds.
/// Without such a route it returns the host's only address, because the first node of a cluster
/// often cannot look up any seed.
///
/// # Errors
/// There is no such address, or there are several.
pub(super) async fn find(
    runtime: &dyn Runtime,
    listen: SocketAddr,
    seeds: &SeedList,
) -> Result<OwnAddress, StartError> {
    let Routes { mut sources, is_complete } = routes(runtime, listen, seeds).await;

    // Loopback is right only if every seed is on this host.
    if !is_complete || sources.iter().any(|ip| !ip.is_loopback()) {
        sources.retain(|ip| !ip.is_loopback());
    }

    let (candidates, reason) = if sources.is_empty() {
        (host_ips(runtime, listen), "it is the only address of this host")
    } else {
        (Vec::from_iter(sources), "it is the source address of the route to the seeds")
    };
    match candidates[..] {
        [] => Err(StartError::NoAddress(listen)),
        [ip] => Ok(OwnAddress { ip, reason }),
        _ => Err(StartError::AmbiguousAddress { listen, candidates }),
    }
}

struct Routes {
    /// The addresses from which this host sends to the seeds.
    sources: BTreeSet<IpAddr>,
    /// Whether a usable route to every seed was found before the deadline.
    is_complete: bool,
}

/// Looks up the seeds, at most `LOOKUPS_MAX` at once, and collects the source addresses of the
/// routes to them. Gives up on the look-ups that are still open at the deadline.
async fn routes(runtime: &dyn Runtime, listen: SocketAddr, seeds: &SeedList) -> Routes {
    let lookups = seeds.iter().map(|seed| Box::pin(sources_of(runtime, listen, seed)));
    let mut waiting = lookups.fuse();
    let mut open = Vec::new();
    let mut alarm = Alarm::new(runtime);
    let mut deadline = runtime.now().mono + LOOKUP_TIMEOUT;
    let mut sources = BTreeSet::new();
    let mut routed_seeds = 0;

    poll_fn(|cx| {
        loop {
            open.extend(waiting.by_ref().take(LOOKUPS_MAX - open.len()));
            let open_before = open.len();
            // Keep only the look-ups that are still pending.
            open.retain_mut(|lookup| {
                let Poll::Ready(ips) = lookup.as_mut().poll(cx) else { return true };
                if !ips.is_empty() {
                    // One route gives an address, so a silent name server need not delay the start
                    // for long.
                    routed_seeds += 1;
                    deadline = deadline.min(runtime.now().mono + LOOKUP_GRACE);
                }
                sources.extend(ips);
                false
            });

            // If a look-up has ended, the next pass starts a waiting one in its place.
            if open_before == 0 {
                return Poll::Ready(());
            }
            if open.len() == open_before {
                return alarm.poll(cx, Some(deadline));
            }
        }
    })
    .await;

    Routes { sources, is_complete: routed_seeds == seeds.iter().count() }
}

/// Looks up one seed, and returns the source addresses of this host's routes to it. Omits addresses
/// at which the seed could not reach this host.
async fn sources_of(
    runtime: &dyn Runtime,
    listen: SocketAddr,
    (name, source): &(String, Source),
) -> Vec<IpAddr> {
    // `/etc/hosts` often maps a host's own name to a loopback address. Other hosts resolve that
    // name differently, so it is no sign that the whole cluster runs here.
    let may_be_loopback = !matches!(source, Source::Name) || is_localhost(name);

    // A seed that cannot be looked up gives no route.
    let addrs = source.addresses(runtime, name).await.unwrap_or_default().into_iter();
    let sources = addrs.filter(|to| can_use(listen, to.ip())).filter_map(|to| {
        let from = runtime.source_ip(to).ok()?.to_canonical();
        can_reach_back(to.ip(), from, may_be_loopback).then_some(from)
    });
    ipv4_if_any(sources)
}

/// Returns whether a seed at `seed` could reach this host at its address `own`.
fn can_reach_back(seed: IpAddr, own: IpAddr, may_be_loopback: bool) -> bool {
    match own {
        _ if own.is_loopback() => may_be_loopback,
        IpAddr::V4(_) => !is_link_local(own) || is_link_local(seed),
        // An IPv6 link-local address needs an interface id, which gossip cannot carry.
        IpAddr::V6(_) => !is_link_local(own),
    }
}

/// Returns whether the host in `seed` (`host:port`) is `localhost` or a subdomain of it. Those
/// names mean loopback on every host (RFC 6761).
fn is_localhost(seed: &str) -> bool {
    let host = seed.rsplit_once(':').map_or(seed, |(host, _)| host).trim_end_matches('.');
    host.rsplit('.').next().is_some_and(|label| label.eq_ignore_ascii_case("localhost"))
}

/// Returns this host's addresses that are neither loopback nor link-local, and that a socket on
/// `listen` can serve. Prefers IPv4.
fn host_ips(runtime: &dyn Runtime, listen: SocketAddr) -> Vec<IpAddr> {
    let ips = runtime.host_ips().unwrap_or_default().into_iter();
    ipv4_if_any(ips.filter(|ip| !ip.is_loopback() && !is_link_local(*ip) && can_use(listen, *ip)))
}

/// Returns whether a socket bound to `listen` supports the address family of `ip`. An IPv6 socket
/// counts as supporting both.
fn can_use(listen: SocketAddr, ip: IpAddr) -> bool {
    listen.is_ipv6() || ip.to_canonical().is_ipv4()
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Returns `ips` sorted and without duplicates. If any is IPv4, keeps only the IPv4 addresses,
/// which nodes that listen on `0.0.0.0` can reach too.
fn ipv4_if_any(ips: impl Iterator<Item = IpAddr>) -> Vec<IpAddr> {
    let ips = BTreeSet::from_iter(ips.map(|ip| ip.to_canonical()));
    let has_ipv4 = ips.iter().any(IpAddr::is_ipv4);
    ips.into_iter().filter(|ip| ip.is_ipv4() == has_ipv4).collect()
}

#[cfg(test)]
mod tests;
