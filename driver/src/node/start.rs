//! The steps of starting a node: building its state, binding its sockets, and logging the start.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use chinwag_core::__driver::guest::View;
use chinwag_core::clock::SharedHlc;
use chinwag_core::id::Epoch;
use chinwag_core::membership::{Certified, Local, Member, Membership, Planes};
use chinwag_core::rng::mix;
use chinwag_core::seal;

use crate::base::limits::BIND_ATTEMPTS_MAX;
use crate::base::runtime::Runtime;
use crate::base::text;
use crate::life::seeds::{SeedList, Source, warn_of_typos};
use crate::life::state::{NodeParts, NodeState};
use crate::node::builder::Builder;
use crate::node::start_error::{StartError, UdpBindError};
use crate::node::task::Sockets;
use crate::secure;
use crate::shared::{Parts, Shared};

/// Whether a starting node is a member with socket addresses, or a guest without any.
#[derive(Clone, Copy)]
pub(super) enum NodeKind {
    /// A member that advertises `addr` to peers, and whose sockets are bound to `bound`.
    Member { addr: SocketAddr, bound: SocketAddr },
    /// A guest, which calls members but listens on no socket (`docs/protocol.md` §5.15).
    Guest,
}

impl Builder {
    /// Parses the configured seeds into a list. Fails if a seed is not `host:port`.
    pub(super) fn seed_list(&self) -> Result<SeedList, StartError> {
        let mut seeds = SeedList::default();
        for (name, source) in &self.seeds {
            if let Some(source) = source {
                seeds.add(name.clone(), source.clone());
                continue;
            }
            for seed in text::seeds(name) {
                seeds.add(seed.to_owned(), Source::of(seed).map_err(StartError::Seed)?);
            }
        }
        Ok(seeds)
    }

    /// Builds the shared state of a member or guest from this builder's settings. Starts no task.
    pub(super) fn assemble(
        mut self,
        runtime: Arc<dyn Runtime>,
        kind: NodeKind,
    ) -> Result<Arc<Shared>, StartError> {
        let seeds = self.seed_list()?;
        for (list, source) in &self.seeds {
            if source.is_none() {
                warn_of_typos(list);
            }
        }

        // The name from `Builder::cluster` takes precedence over that in the configuration.
        if let Some(cluster) = self.cluster.take() {
            self.config.cluster = cluster;
        }
        super::typos::warn_of_name(&self.config.cluster);
        super::typos::warn_of_zeros(&self);

        let mut metadata = self.metadata.map_err(StartError::Metadata)?;
        let now = runtime.now();
        let seed = runtime.seed();
        let clock = Arc::new(SharedHlc::resume(self.clock_floor, self.drift_max));
        let cluster = self.config.cluster.clone();
        let started = clock.tick(now.wall);

        if matches!(kind, NodeKind::Guest) {
            self.encryption.adapt_to_guest(&*runtime).map_err(StartError::of_security)?;
        }
        let security =
            secure::Security::new(self.encryption, runtime.clone(), &cluster, self.id, started);
        let security = security.map_err(StartError::of_security)?.map(Arc::new);
        if let Some(security) = &security {
            // Peers learn from the metadata how this node encrypts.
            metadata = security.own(&metadata).map_err(StartError::Metadata)?;
            // Leave room for the encryption overhead, so that datagrams stay within the limit.
            let len_max = &mut self.config.datagram_len_max;
            *len_max = len_max.saturating_sub(seal::OVERHEAD);
        }

        // A guest listens on no socket, so its hello has a zero address (§5.15.1).
        let nowhere = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), 0);
        let (addr, bound, is_guest) = match kind {
            NodeKind::Member { addr, bound } => (addr, bound, false),
            NodeKind::Guest => (nowhere, nowhere, true),
        };
        let id = self.id;
        let epoch = Epoch::at(now.wall);

        // Only a member runs the membership protocol. A guest starts with an empty view, which a
        // member fills later.
        let (view, membership) = if is_guest {
            self.config.validate().map_err(StartError::Config)?;
            let mut local = Member::new(id, epoch, addr);
            local.metadata = metadata;
            (View::new(local).snapshot(), None)
        } else {
            let local = Local { id, epoch, addr, metadata };
            let mut membership = Membership::new(self.config, local, clock.clone(), seed, now)
                .map_err(StartError::Config)?;
            if let Some(security) = &security {
                membership.set_certified(security.certified());
            }
            if !seeds.is_empty() {
                membership.join(now);
            }
            (membership.snapshot(), Some(membership))
        };

        let shared = Shared::new(Parts {
            node: NodeParts {
                runtime,
                id,
                epoch,
                addr,
                is_guest,
                bound,
                cluster,
                security,
                rpc: Arc::new(self.rpc.clamped()),
                clock,
                seeds,
                held_max: self.held_max,
                limits_unsent: self.limits_unsent,
            },
            membership,
            view,
            selector: self.selector,
            // Derive another seed, so that connection jitter is independent of membership's
            // randomness.
            seed: mix(seed),
            call_timeout: self.call_timeout,
            connections_max: self.connections_max,
        });

        for (role, interceptor) in self.interceptors {
            shared.add_interceptor(role, interceptor);
        }
        Ok(shared)
    }
}

/// Logs the node's start and its encryption mode.
pub(super) fn announce(shared: &Shared) {
    let NodeState { id, bound, cluster, .. } = &*shared.node;
    let addr = shared.node.addr();
    let epoch = shared.node.epoch();
    tracing::info!(
        target: "chinwag::node", local = %id, %epoch, %bound, %addr, cluster, "node starts"
    );

    // The two transitional modes accept weaker peers, so they cause a warning at each start.
    let security = shared.node.security.as_ref();
    if security.is_some_and(|security| security.certified() == Certified::Partly) {
        tracing::warn!(
            target: "chinwag::security", local = %id,
            "the node also connects with nodes that have the secret and no certificate: give every \
             node one, and then call `require_certificates`"
        );
    }

    match security {
        Some(security) if security.is_transitional() => tracing::warn!(
            target: "chinwag::security", local = %id, key = %security.key_in_use(),
            "the node also hears nodes that do not encrypt: start every node with the secret, and \
             then call `require`"
        ),
        Some(security) => tracing::info!(
            target: "chinwag::security", local = %id, key = %security.key_in_use(),
            "everything that the node sends and receives is encrypted"
        ),
        None => {}
    }
}

/// Binds TCP and, unless `planes` is stream-only, UDP on the same port. Retries for port 0, because
/// the system picks a TCP port without checking that the UDP port is free.
pub(super) async fn bind(
    runtime: &dyn Runtime,
    listen: SocketAddr,
    planes: Planes,
) -> Result<Sockets, StartError> {
    let mut addr = listen;
    let mut attempts = 0;
    loop {
        attempts += 1;
        let error = match bind_both(runtime, addr, planes).await {
            Ok(sockets) => return Ok(sockets),
            Err(error) => error,
        };

        // Another port will do only if the user has not asked for a specific one.
        let may_retry = listen.port() == 0 && attempts < BIND_ATTEMPTS_MAX;
        match error.kind() {
            // The system's choice is taken for UDP, so let it choose again.
            io::ErrorKind::AddrInUse if may_retry && addr.port() == 0 => {}
            // Windows reserves different blocks of ports for UDP and TCP, and refuses them with
            // this error. It assigns ports in order, so its next choice would fail too.
            io::ErrorKind::PermissionDenied | io::ErrorKind::AddrInUse if may_retry => {
                addr.set_port(random_port(runtime.seed()));
            }
            _ => return Err(StartError::Bind { addr: listen, error }),
        }
    }
}

async fn bind_both(runtime: &dyn Runtime, addr: SocketAddr, planes: Planes) -> io::Result<Sockets> {
    let listener = runtime.listen(addr).await?;
    let addr = listener.local_addr()?;
    let udp = match planes {
        Planes::StreamOnly => None,
        _ => Some(runtime.bind_udp(addr).await.map_err(UdpBindError::wrap)?),
    };
    Ok(Sockets { addr, listener, udp })
}

/// Returns a port of the dynamic range, 49152 to 65535 (RFC 6335).
fn random_port(seed: u64) -> u16 {
    0xc000 | (mix(seed) >> 50) as u16
}

/// Returns whether `advertised` is an address of this host: it equals `bound`, or a socket can be
/// bound to it. At the address of a proxy or NAT, a refused connection does not show that the node
/// has ended (`docs/protocol.md` §4.15.7).
pub(super) async fn is_own_address(
    runtime: &dyn Runtime,
    advertised: IpAddr,
    bound: IpAddr,
) -> bool {
    advertised == bound || runtime.bind_udp(SocketAddr::new(advertised, 0)).await.is_ok()
}

/// Returns the address to advertise: `wanted`, with port 0 replaced by the port of `bound`. Returns
/// `bound` if `wanted` is `None`.
pub(super) fn advertised(wanted: Option<SocketAddr>, bound: SocketAddr) -> SocketAddr {
    match wanted {
        Some(addr) if addr.port() == 0 => SocketAddr::new(addr.ip(), bound.port()),
        Some(addr) => addr,
        None => bound,
    }
}
