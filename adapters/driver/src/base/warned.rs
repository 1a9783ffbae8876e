//! [`Warned`]: a peer that fails in the same way again and again fills no log.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// Pairs of a host and a reason that the log warns of. Further ones are logged at `DEBUG`.
const WARNED_MAX: usize = 64;

/// The hosts and reasons of which the log has warned.
#[derive(Debug, Default)]
pub(crate) struct Warned(BTreeSet<(Option<IpAddr>, String)>);

impl Warned {
    /// Returns whether this is worth a warning: true once for each host and reason.
    pub(crate) fn is_news(&mut self, from: Option<SocketAddr>, why: &str) -> bool {
        let Self(warned) = self;
        warned.len() < WARNED_MAX && warned.insert((from.map(|addr| addr.ip()), why.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_news_once_whatever_its_port_and_memory_is_bounded() {
        let mut warned = Warned::default();
        let mut is_news = |host, port| warned.is_news(Some(([10, 0, 0, host], port).into()), "why");
        assert!(is_news(0, 1) && !is_news(0, 2));
        assert_eq!((1..=255).filter(|&host| is_news(host, 1)).count(), WARNED_MAX - 1);
    }
}
