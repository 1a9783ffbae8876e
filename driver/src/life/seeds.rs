//! The seeds through which a node joins: [`SeedList`], and [`SeedProvider`] for custom discovery.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use chinwag_core::__driver::excerpt;

use super::own_addresses::OwnAddresses;
use crate::base::limits::SEEDS_NAMED_MAX;
use crate::base::runtime::{BoxFuture, Runtime};
use crate::base::text;

/// A custom source of seed addresses, such as an orchestrator's API, a registry or a file. Every
/// `async` closure that returns addresses implements it:
///
/// ```
/// # use std::net::SocketAddr;
/// async fn instances() -> std::io::Result<Vec<SocketAddr>> {
///     Ok(vec!["10.0.0.1:7000".parse().unwrap()])
/// }
/// # fn with<R>(builder: chinwag::Builder<R>) -> chinwag::Builder<R> {
/// builder.seed_provider("instances", instances)
/// # }
/// ```
///
/// The provider is called in each round of joining, for as long as the node runs: every few seconds
/// while the node is alone, and more rarely afterwards (`docs/protocol.md` §4.8). An error, an
/// empty list, or a call that takes longer than [`LOOKUP_TIMEOUT`](crate::limits::LOOKUP_TIMEOUT)
/// is counted ([`Stats::lookups_failed`](crate::monitoring::Stats::lookups_failed)), and the last
/// good addresses stay in use.
pub trait SeedProvider: Send + Sync + 'static {
    /// Returns the current seed addresses. The future is dropped if it takes too long.
    fn addresses(&self) -> BoxFuture<io::Result<Vec<SocketAddr>>>;
}

impl<F, A> SeedProvider for F
where
    F: Fn() -> A + Send + Sync + 'static,
    A: Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
{
    fn addresses(&self) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        Box::pin(self())
    }
}

/// The error for a seed that is not `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the seed {:?} is not `host:port`: {fault}", excerpt(.seed))]
#[non_exhaustive]
pub struct SeedError {
    /// The seed as it was given.
    pub seed: String,
    /// A description of what is wrong with the seed.
    pub fault: &'static str,
}

/// The reason why a seed was not added to a running node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddSeedError {
    /// The seed is not `host:port`.
    #[error("{0}")]
    Malformed(#[source] SeedError),
    /// The node has left the cluster, or has ended.
    #[error("this node has left the cluster or has ended")]
    HasLeft,
}

/// The way in which a seed's addresses are obtained.
#[derive(Clone)]
pub(crate) enum Source {
    /// The seed is an address.
    Address(SocketAddr),
    /// The seed is a name, which the runtime looks up.
    Name,
    /// The addresses come from a user's `SeedProvider`.
    Provider(Arc<dyn SeedProvider>),
}

impl Source {
    /// Classifies `seed` as an address or a name. Fails if it is not `host:port`.
    pub(crate) fn of(seed: &str) -> Result<Self, SeedError> {
        if let Some(fault) = fault_of(seed) {
            return Err(SeedError { seed: seed.to_owned(), fault });
        }
        Ok(seed.parse().map_or(Self::Name, Self::Address))
    }

    /// Resolves the seed `name` to its current addresses. An empty result is an error.
    pub(crate) async fn addresses(
        &self,
        runtime: &dyn Runtime,
        name: &str,
    ) -> io::Result<Vec<SocketAddr>> {
        let addrs = match self {
            Self::Address(addr) => vec![*addr],
            Self::Name => runtime.lookup(name).await?,
            Self::Provider(provider) => provider.addresses().await?,
        };
        if addrs.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
        }
        Ok(addrs)
    }
}

/// Returns the reason why `seed` is not a valid `host:port`, or `None` if it is valid. Checks only
/// the syntax.
fn fault_of(seed: &str) -> Option<&'static str> {
    // The port is known here only if the whole seed is a numeric address.
    let address_port = seed.parse::<SocketAddr>().ok().map(|addr| addr.port());
    let Some((host, port)) = seed.rsplit_once(':') else { return Some("it has no port") };
    if address_port.is_none() && port.parse::<u16>().is_err() {
        if port.contains(text::QUOTES) {
            return Some("it has a stray quote");
        }
        return Some("its port is not a number from 1 to 65535");
    }
    if address_port == Some(0) || port.parse() == Ok(0u16) {
        return Some("its port is 0");
    }

    if seed.contains('%') {
        // Gossip omits an address's interface, because that means nothing on another host.
        return Some("an address of one link alone cannot be joined through: give another one");
    }
    if address_port.is_some() {
        return None;
    }

    // The seed is no address, so its host must be a name.
    if host.is_empty() {
        return Some("it has no host");
    }
    let is_forbidden = |c: char| c.is_whitespace() || c.is_control() || "/@?#[]".contains(c);
    if host.contains(is_forbidden) {
        return Some("its host is neither a name nor an address");
    }
    host.contains(':').then_some("an IPv6 address is written in brackets, as in [::1]:7000")
}

/// Logs a warning for each seed in `list` that is `host:port`, but probably mistyped.
pub(crate) fn warn_of_typos(list: &str) {
    for warning in text::seed_warnings(list) {
        tracing::warn!(target: "chinwag::join", "{warning}");
    }
}

/// The seeds that the user has configured, without duplicates, and their last known addresses.
#[derive(Clone, Default)]
pub(crate) struct SeedList {
    seeds: Vec<(String, Source)>,
    /// The addresses from each seed's last successful lookup, by seed name.
    addrs: BTreeMap<String, Vec<SocketAddr>>,
    /// The last failure of each seed's look-up or dial, by seed name.
    pub(crate) failures: BTreeMap<String, String>,
    /// The names of the seeds that have no address left to try: each has failed, or is this node's.
    pub(crate) exhausted: BTreeSet<String>,
    /// The name of the seed that stands for the member file. That file lists former members, which
    /// may no longer be running.
    pub(crate) member_file: Option<String>,
    /// Whether the node has seen another member since a seed was last added.
    pub(crate) has_joined: bool,
}

impl SeedList {
    /// Adds the seed `name`, or replaces its source. Returns the previous source, if any.
    pub(crate) fn add(&mut self, name: String, source: Source) -> Option<Source> {
        match self.seeds.iter_mut().find(|(known, _)| *known == name) {
            Some((_, known)) => Some(std::mem::replace(known, source)),
            None => {
                self.has_joined = false;
                self.seeds.push((name, source));
                None
            }
        }
    }

    /// Removes the seed `name`, and returns its source if it was in the list.
    pub(crate) fn remove(&mut self, name: &str) -> Option<Source> {
        let at = self.seeds.iter().position(|(known, _)| known == name)?;
        let (_, source) = self.seeds.remove(at);
        Some(source)
    }

    /// Stores the resolved addresses of all seeds, for callers that wait for a seed. Returns
    /// whether they have changed.
    pub(crate) fn set_addrs(&mut self, addrs: BTreeMap<String, Vec<SocketAddr>>) -> bool {
        let is_news = self.addrs != addrs;
        self.addrs = addrs;
        is_news
    }

    /// Returns the last known addresses of the seed `name`, which may be none.
    pub(crate) fn addrs(&self, name: &str) -> &[SocketAddr] {
        self.addrs.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns whether a seed may be another node: it is unresolved, or has another node's address.
    /// The member file does not count as a seed here.
    pub(crate) fn has_foreign_seed(&self, own: OwnAddresses) -> bool {
        let mut given =
            self.seeds.iter().filter(|(name, _)| Some(name) != self.member_file.as_ref());
        given.any(|(name, source)| match source {
            // An address needs no look-up.
            Source::Address(addr) => !own.contains(*addr),
            Source::Name | Source::Provider(_) => !own.are_all_of(self.addrs(name)),
        })
    }

    /// Returns whether the member file is still being read, or has an address that has not failed.
    pub(crate) fn is_trying_member_file(&self) -> bool {
        let Some(file) = &self.member_file else { return false };
        self.seeds.iter().any(|(name, _)| name == file) && !self.exhausted.contains(file)
    }

    /// Returns the names of the first seeds, each with its last failure.
    pub(crate) fn describe(&self) -> String {
        let describe = |(name, _): &(String, Source)| match self.failures.get(name) {
            Some(failure) => format!("{} ({failure})", excerpt(name)),
            None => excerpt(name).to_string(),
        };
        Vec::from_iter(self.seeds.iter().take(SEEDS_NAMED_MAX).map(describe)).join(", ")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.seeds.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(String, Source)> {
        self.seeds.iter()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::base::runtime::fake::FakeRuntime;
    use crate::base::sync::lock;

    #[test]
    fn a_name_without_an_address_is_no_answer() {
        let runtime = FakeRuntime::default();
        lock(&runtime.names).insert("empty:5".into(), Vec::new());
        let mut asked = pin!(Source::Name.addresses(&runtime, "empty:5"));
        let Poll::Ready(answer) = asked.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        else {
            panic!("the fake resolver answers at once");
        };
        assert_eq!(answer.expect_err("no address").to_string(), "the name has no address");
    }

    #[test]
    fn a_seed_is_a_host_and_a_port() {
        for good in ["10.0.0.1:7000", "[::1]:7000", "db-1:7000", "db_1.eu.example:1"] {
            assert_eq!(fault_of(good), None, "{good}");
        }
        for (bad, expected) in [
            ("", "no port"),
            ("db-1", "no port"),
            ("10.0.0.1", "no port"),
            (":7000", "no host"),
            ("db-1:", "not a number"),
            ("db-1:http", "not a number"),
            ("db-1:65536", "not a number"),
            ("db-1:0", "port is 0"),
            ("10.0.0.1:0", "port is 0"),
            ("::1:7000", "brackets"),
            ("[fe80::1%2]:7000", "one link"),
            ("http://db-1:7000", "neither"),
            ("db 1:7000", "neither"),
        ] {
            let fault = fault_of(bad);
            assert!(fault.is_some_and(|fault| fault.contains(expected)), "{bad}: {fault:?}");
        }
    }

    #[test]
    fn a_seed_is_in_the_list_once() {
        let mut list = SeedList::default();
        assert!(list.add("db:7".into(), Source::Name).is_none());
        assert!(list.add("db:7".into(), Source::Name).is_some());
        assert_eq!(list.iter().count(), 1);
        assert!(list.remove("db:7").is_some());
        assert!(list.remove("db:7").is_none());
        assert!(list.is_empty());
    }
}
