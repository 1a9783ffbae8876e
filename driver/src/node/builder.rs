//! [`Builder`]: configures and starts a [`Node`].

use std::fmt;
use std::marker::PhantomData;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::address::Address;
use chinwag_core::clock::{DRIFT_MAX_DEFAULT, Timestamp};
use chinwag_core::id::NodeId;
use chinwag_core::membership::{
    CLUSTER_DEFAULT, Config, DATA_CENTER_KEY, Metadata, MetadataError, NAME_KEY,
};
use chinwag_core::rpc;
#[cfg(feature = "secure")]
use chinwag_core::seal::Mode as SecurityMode;
use chinwag_core::select::NodeSelector;

use crate::base::limits::{CALL_TIMEOUT_DEFAULT, CONNECTIONS_MAX, HELD_MAX_DEFAULT};
use crate::base::runtime::{Ambient, BoxFuture, Runtime};
use crate::base::streak::yield_on_error;
use crate::life::seeds::{SeedProvider, Source};
use crate::life::watch::Watch;
use crate::node::handle::Node;
use crate::node::identity::Identity;
use crate::node::member_file::MemberFile;
use crate::node::membership::with_user_entry;
use crate::node::on;
use crate::node::own_address::{self, OwnAddress};
use crate::node::simulated::{self, StartedMember};
use crate::node::start::{NodeKind, advertised, announce, bind, is_own_address};
use crate::node::start_error::StartError;
use crate::node::task::NodeTask;
use crate::secure;
#[cfg(feature = "secure")]
use crate::secure::{Certificates, Secret};
use crate::stats::counters::Role;
use crate::stats::interceptor::Interceptor;

/// The settings of a node that has not started yet.
///
/// Most nodes need a cluster name, seeds to join through, and the cluster's secret:
///
/// ```no_run
/// use chinwag::Secret;
/// use chinwag::tokio::Node;
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder(1, "10.0.0.1:7000".parse()?)
///     .cluster("shop")
///     .seeds(["10.0.0.1:7000", "10.0.0.2:7000"]) // the same list on every node
///     .secret(Secret::from_file("/etc/shop/secret")?)
///     .start() // binds the port; joins in the background
///     .await?;
/// # Ok(())
/// # }
/// ```
///
/// | to | usually | for other cases |
/// |---|---|---|
/// | find the cluster | [`seeds`](Self::seeds) | [`seed_addrs`](Self::seed_addrs) takes `SocketAddr`s, [`seed_provider`](Self::seed_provider) asks your function, and [`member_file`](Self::member_file) remembers members across a restart |
/// | start the node | [`start`](Self::start) | [`start_on`](Self::start_on) takes any runtime. [`start_watched`](Self::start_watched) and [`start_watched_on`](Self::start_watched_on) also return a watch that has the earliest events |
///
/// `R` is the runtime that `start` uses: that of the adapter which the builder came from.
pub struct Builder<R = OnRuntime> {
    pub(super) id: NodeId,
    pub(super) listen: SocketAddr,
    pub(super) advertise: Option<SocketAddr>,
    pub(super) config: Config,
    pub(super) cluster: Option<String>,
    pub(super) metadata: Result<Metadata, MetadataError>,
    pub(super) seeds: Vec<(String, Option<Source>)>,
    member_file: Option<MemberFile>,
    pub(super) rpc: rpc::Config,
    pub(super) selector: Option<Box<dyn NodeSelector>>,
    pub(super) drift_max: Duration,
    pub(super) clock_floor: Timestamp,
    pub(super) call_timeout: Duration,
    pub(super) connections_max: usize,
    pub(super) held_max: usize,
    pub(super) limits_unsent: bool,
    pub(super) interceptors: Vec<(Role, Arc<dyn Interceptor>)>,
    pub(super) encryption: secure::Wanted,
    trusts_network: bool,
    pub(super) runtime: PhantomData<fn() -> R>,
}

/// The marker for a builder without an adapter. Its runtime is passed to [`Builder::start_on`].
#[derive(Debug)]
pub enum OnRuntime {}

/// # Starting
impl Node {
    /// Returns a builder for a node with `id` (a number or a name) that listens on `listen`. UDP
    /// and TCP share that port, and port 0 lets the system choose. Finish with
    /// [`Builder::start_on`]. An adapter crate's `Node` has a `builder` that finishes with
    /// `start()`.
    pub fn builder(id: impl Into<Identity>, listen: SocketAddr) -> Builder<OnRuntime> {
        Builder::new(id, listen)
    }
}

impl<R> Builder<R> {
    /// Creates a builder, like [`Node::builder`]. `R` is an adapter's runtime.
    pub fn new(id: impl Into<Identity>, listen: SocketAddr) -> Self {
        let Identity { id, name } = id.into();

        // A name that does not fit is reported by `start`, so that building cannot fail.
        let metadata = match name {
            Some(name) => Metadata::new().with(NAME_KEY, &name),
            None => Ok(Metadata::new()),
        };

        Self {
            id,
            listen,
            advertise: None,
            config: Config::lan(),
            cluster: None,
            metadata,
            seeds: Vec::new(),
            member_file: None,
            rpc: rpc::Config::default(),
            selector: None,
            drift_max: DRIFT_MAX_DEFAULT,
            clock_floor: Timestamp::default(),
            call_timeout: CALL_TIMEOUT_DEFAULT,
            connections_max: CONNECTIONS_MAX,
            held_max: HELD_MAX_DEFAULT,
            limits_unsent: true,
            interceptors: Vec::new(),
            encryption: secure::Wanted::default(),
            trusts_network: false,
            runtime: PhantomData,
        }
    }

    /// Sets the cluster's name. The node ignores nodes with another cluster name. On loopback the
    /// name defaults to `"chinwag"`. On any other address it must be set, here or in
    /// [`Builder::config`], so that two clusters do not merge by accident.
    ///
    /// The files of the store and of Raft keep this name, and do not open under another.
    #[must_use]
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.cluster = Some(name.into());
        self
    }

    /// Sets the cluster's secret, which must be the same on every member. The node then encrypts
    /// all its traffic, and refuses peers without the secret. Any holder of the secret can join,
    /// and can impersonate any member.
    ///
    /// A node that listens on or advertises any address but loopback needs a secret, unless it is
    /// [insecure](Builder::insecure).
    #[cfg(feature = "secure")]
    #[must_use]
    pub fn secret(mut self, secret: Secret) -> Self {
        self.encryption.secret = Some(secret);
        self
    }

    /// Lets the node start beyond loopback without a secret. Any program that can reach the node
    /// can then join, call its services and evict members. So use it only if you trust the network,
    /// or if a sidecar authenticates all traffic.
    ///
    /// It has no effect on a node that has a secret. Guests and simulated nodes do not need it.
    #[must_use]
    pub fn insecure(mut self) -> Self {
        self.trusts_network = true;
        self
    }

    /// Sets the node's certificate, and the roots against which it verifies its peers. Certificates
    /// then replace the secret in authenticating both ends of a connection, so a peer can connect
    /// only as the node that its certificate names. Datagrams still need the secret.
    #[cfg(feature = "secure")]
    #[must_use]
    pub fn certificates(mut self, certificates: Certificates) -> Self {
        self.encryption.certificates = Some(certificates);
        self
    }

    /// Sets whether a node with a secret accepts peers that do not encrypt. The default,
    /// [`SecurityMode::Required`], refuses them. Use [`SecurityMode::Transitional`] while a running
    /// cluster gets a secret, one node at a time.
    #[cfg(feature = "secure")]
    #[must_use]
    pub fn security(mut self, mode: SecurityMode) -> Self {
        self.encryption.mode = mode;
        self
    }

    /// Sets the crypto provider of encrypted connections in place of `ring`, for example a
    /// validated module. It must support TLS 1.3 and Ed25519, or [`Builder::start`] fails. Nodes
    /// with the default provider also need X25519, and AES-128-GCM or ChaCha20-Poly1305. The
    /// process's default provider is never used. Datagrams are always encrypted with `ring`.
    #[cfg(feature = "secure")]
    #[must_use]
    pub fn crypto_provider(mut self, provider: Arc<rustls::crypto::CryptoProvider>) -> Self {
        self.encryption.provider = Some(provider);
        self
    }

    /// Sets the node's data centre, which selectors use to spread their picks. The default is the
    /// empty name.
    #[must_use]
    pub fn data_center(self, name: &str) -> Self {
        self.metadata_entry(DATA_CENTER_KEY, name)
    }

    /// Sets the node's human-readable name, shown in events, logs, and the
    /// [`Display`](fmt::Display) of a [`Member`](crate::Member). It does not affect the id. If the
    /// id was given as a name, that name is the default.
    #[must_use]
    pub fn name(self, name: &str) -> Self {
        self.metadata_entry(NAME_KEY, name)
    }

    /// Sets one entry of the metadata that the node publishes to other members. An entry that does
    /// not fit, or the reserved key `store`, makes [`Builder::start`] fail.
    #[must_use]
    pub fn metadata_entry(mut self, key: &str, value: &str) -> Self {
        self.metadata = self.metadata.and_then(|metadata| with_user_entry(&metadata, key, value));
        self
    }

    /// Adds seeds: members to join through, as `host:port`, with IPv6 addresses in brackets. The
    /// list may have any length, and may include this node. Names are looked up repeatedly while
    /// the node runs, so that the parts of a split cluster reunite (`docs/protocol.md` §4.8).
    ///
    /// Unreachable seeds are not an error: the node keeps trying in the background, and logs why
    /// each seed failed. A seed that is not `host:port` makes [`Builder::start`] fail.
    /// One entry may hold several seeds, separated by commas or spaces.
    /// [`Node::add_seed`] and [`Node::remove_seed`] change the list of a running node.
    #[must_use]
    pub fn seeds<T: Into<String>>(mut self, seeds: impl IntoIterator<Item = T>) -> Self {
        self.seeds.extend(seeds.into_iter().map(|seed| (seed.into(), None)));
        self
    }

    /// Adds [seeds](Builder::seeds) by their addresses.
    #[must_use]
    pub fn seed_addrs(self, addrs: impl IntoIterator<Item = SocketAddr>) -> Self {
        self.seeds(addrs.into_iter().map(|addr| addr.to_string()))
    }

    /// Adds a function that returns addresses to join through, in addition to [`Builder::seeds`].
    /// It might query an orchestrator's API, for example. `name` identifies it in the log.
    #[must_use]
    pub fn seed_provider(mut self, name: impl Into<String>, provider: impl SeedProvider) -> Self {
        self.seeds.push((name.into(), Some(Source::Provider(Arc::new(provider)))));
        self
    }

    /// Sets a file in which this node alone stores the addresses of up to 256 known members. They
    /// serve as extra seeds, so a restarted node finds its cluster even if all other seeds are
    /// down. A missing file is created once the node has found a member. Text that is not an
    /// address is ignored. The file may have at most 64 KiB. Simulated programs ignore this
    /// setting, and other simulated nodes must not use it.
    #[must_use]
    pub fn member_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.member_file = Some(MemberFile::new(path.into()));
        self
    }

    /// Sets the address that others use for this node, for example behind a NAT. Port 0 stands for
    /// the port that is bound. The default is the address that the node listens on.
    ///
    /// For a node on `0.0.0.0` or `[::]`, the default is the source address of its route to the
    /// seeds, or else the only address of its host. Its start looks the seeds up for that, and
    /// fails with [`StartError::AmbiguousAddress`] if several addresses fit.
    ///
    /// Such a node chooses loopback only if all seeds are on its host, and are written as addresses
    /// or as `localhost`. Set the address yourself if the host has only a link-local one, or if it
    /// has temporary IPv6 addresses and does not run Linux. A NAT must keep port numbers.
    ///
    /// If other nodes reach this node through a proxy on this node's own host, switch off
    /// `Config::refusals` on this node. A refused connection at the proxy does not show that this
    /// node has ended.
    #[must_use]
    pub fn advertise(mut self, addr: SocketAddr) -> Self {
        self.advertise = Some(addr);
        self
    }

    /// Sets the membership configuration. The default is [`Config::lan`]. Its cluster name applies
    /// unless [`Builder::cluster`] sets one. The presets' default name does not count as a chosen
    /// cluster name.
    #[must_use]
    pub fn config(mut self, config: Config) -> Self {
        self.config = config;
        self
    }

    /// Sets how many bytes all peers together can make this node hold in large requests and stream
    /// chunks, including the memory reserved for their streams. A second budget of the same size is
    /// for waiting replies and nested calls. A request that does not fit is refused as
    /// [`Overloaded`](crate::Code::Overloaded). The default is [`HELD_MAX_DEFAULT`].
    /// [`Builder::rpc`] sets the limits for a single peer.
    ///
    /// Only encoded bytes count. A decoded value, such as that of a `Json` request, can be many
    /// times as large. To bound those, give the service a `handlers_max`.
    ///
    /// The value also limits the handlers that wait at once, for all peers together. Each may hold
    /// a small request, so there is one per 16 KiB: 65,536 by default, and at least 1,024.
    /// So all peers together make a node hold at most this (`docs/protocol.md` §5.12.9):
    ///
    /// ```text
    /// 4/3 * 2 * held_max + 3/2 * max(held_max / 16 KiB, 1,024) * small
    /// + max(held_max, 16 MiB) in mailboxes + 16 MiB of idle records
    /// + per connection: 4/3 * 2 * answers_out_max + 4 * message_len_max + 128 MiB of nested calls
    ///                   + 4/3 * stream_reserve_max + events_max * small + methods_max KiB
    ///                   + the constants of rpc::Config::held_max
    /// ```
    ///
    /// `small` is `headers_len_max` + 17 KiB. A connection without large messages has none of the
    /// large terms.
    ///
    /// The holders of guests' certificates take none of these bytes. Together they get another
    /// quarter of `held_max` each for requests, for large answers, for other output and for
    /// mailboxes, and 16 MiB of idle records. They get a quarter of the handlers of calls, and add
    /// a quarter to those of one-way messages (`docs/protocol.md` §5.19).
    #[must_use]
    pub fn held_max(mut self, bytes: usize) -> Self {
        self.held_max = bytes;
        self
    }

    /// Sets the limits and timeouts of connections. [`rpc::Config`] gives the reason for each.
    ///
    /// # Limits
    ///
    /// | limit | default | beyond it |
    /// |---|---|---|
    /// | a message (`message_len_max`) | 16 MiB | `TooLarge` |
    /// | headers (`headers_len_max`) | 8 KiB | `TooLarge` |
    /// | a chunk (`Streaming::CHUNK_LEN_MAX`) | 64 KiB | `TooLarge` |
    /// | open calls and streams to one peer (`in_flight_max`) | 16,384 | the call waits |
    /// | requests over 8 KiB at one peer (`request_budget`) | 64 MiB | the call waits |
    /// | chunks of the streams to one peer (`stream_reserve_max`) | 64 MiB | the call waits |
    /// | a wait that may never end (`room_wait_max`) | 2 s | `Overloaded` |
    /// | waiting calls of one client (`waiting_calls_max`) | half a million | `Overloaded` |
    /// | waiting calls to one peer that nobody awaits | 16,384, or 128 MiB | `Overloaded` |
    /// | one-way messages in flight to one mailbox | 1 to 4 MiB, by distance | `send` waits |
    /// | their bodies over 8 KiB | 8 MiB | `send` waits |
    /// | their running handlers | 1,024 | `send` waits |
    /// | messages that `one_way` has queued (`request_budget`) | 64 MiB | `Overloaded` |
    /// | requests of all peers ([`Builder::held_max`]) | 1 GiB | `Overloaded` |
    /// | answers for all peers (the same setting) | 1 GiB | `Overloaded` |
    ///
    /// Part of each limit is kept for nested calls, and calls with a long timeout have a share of
    /// their own. A wait may never end if streams without a deadline hold the capacity, or if the
    /// call is deeply nested. The exact shares are in `docs/protocol.md` §5.7.9 and §5.12.2.
    ///
    /// Small calls overtake large messages and streams, which take turns (§5.10.5). Waiting
    /// handlers and unread streams delay nobody.
    #[must_use]
    pub fn rpc(mut self, config: rpc::Config) -> Self {
        self.rpc = config;
        self
    }

    /// Sets the selector of [`Node::select`] and of balanced calls. By default, `select` uses
    /// [`Spread`](crate::select::Spread), and balanced calls go to all members in turn.
    #[must_use]
    pub fn selector(mut self, selector: impl NodeSelector + 'static) -> Self {
        self.selector = Some(Box::new(selector));
        self
    }

    /// Sets how far a peer's timestamp may be ahead of this node's wall clock before it is refused.
    /// The default is [`DRIFT_MAX_DEFAULT`].
    #[must_use]
    pub fn drift_max(mut self, drift_max: Duration) -> Self {
        self.drift_max = drift_max;
        self
    }

    /// Makes every timestamp of this node later than `bound`. Pass the value that the node saved
    /// from [`Clock::persist_bound`](crate::Clock::persist_bound) before it restarted.
    #[must_use]
    pub fn clock_floor(mut self, bound: Timestamp) -> Self {
        self.clock_floor = bound;
        self
    }

    /// Sets whether Linux holds only 128 KiB of each connection's unsent bytes
    /// (`TCP_NOTSENT_LOWAT`). The default is `true`, so that small calls overtake bulk data.
    ///
    /// A link of 1 Gbit/s sends 128 KiB in 1 ms. If the node is often busy for longer, its
    /// streams and large messages leave the link idle. With `false`, they lose less speed, but a
    /// small call or answer can wait behind a whole send buffer, usually of up to 4 MiB.
    #[must_use]
    pub fn limit_unsent_bytes(mut self, is_limited: bool) -> Self {
        self.limits_unsent = is_limited;
        self
    }

    /// Sets the timeout of calls whose client sets none. The default is [`CALL_TIMEOUT_DEFAULT`].
    #[must_use]
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.call_timeout = timeout;
        self
    }

    /// Sets the maximum number of connections, dialled and accepted, including those of
    /// non-members. At the limit, an incoming connection replaces an idle one of a non-member, or
    /// else is closed at once and counted as
    /// [`connections_refused`](crate::monitoring::Stats::connections_refused). Calls that need a
    /// new connection fail as `Overloaded` without being sent. The default is [`CONNECTIONS_MAX`].
    #[must_use]
    pub fn connections_max(mut self, connections_max: usize) -> Self {
        self.connections_max = connections_max;
        self
    }

    /// Adds an interceptor around the node's outbound or inbound calls, as `role` says. It runs
    /// inside the interceptors that were added before it.
    #[must_use]
    pub fn interceptor(mut self, role: Role, interceptor: impl Interceptor) -> Self {
        self.interceptors.push((role, Arc::new(interceptor)));
        self
    }

    /// Binds the sockets and starts the node on `runtime`. The node joins in the background, so
    /// this succeeds even if no seed is reachable.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start_on(self, runtime: Arc<dyn Runtime>) -> Result<Node, StartError> {
        self.start_watched_on(runtime).await.map(|(node, _)| node)
    }

    /// Starts the node like [`Builder::start_on`], and also returns a watch that has every event
    /// from the start. A watch that is created later can miss events that leave no trace in the
    /// member list, such as an id conflict.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start_watched_on(
        self,
        runtime: Arc<dyn Runtime>,
    ) -> Result<(Node, Watch), StartError> {
        self.erased().start_boxed(runtime).await
    }

    /// Drops the type parameter, so that the start of a node is compiled only in this crate.
    pub(super) fn erased(self) -> Builder {
        Builder {
            id: self.id,
            listen: self.listen,
            advertise: self.advertise,
            config: self.config,
            cluster: self.cluster,
            metadata: self.metadata,
            seeds: self.seeds,
            member_file: self.member_file,
            rpc: self.rpc,
            selector: self.selector,
            drift_max: self.drift_max,
            clock_floor: self.clock_floor,
            call_timeout: self.call_timeout,
            connections_max: self.connections_max,
            held_max: self.held_max,
            limits_unsent: self.limits_unsent,
            interceptors: self.interceptors,
            encryption: self.encryption,
            trusts_network: self.trusts_network,
            runtime: PhantomData,
        }
    }
}

impl Builder {
    #[inline(never)]
    fn start_boxed(
        self,
        runtime: Arc<dyn Runtime>,
    ) -> BoxFuture<Result<(Node, Watch), StartError>> {
        Box::pin(yield_on_error(self.try_start(runtime)))
    }

    /// Checks the settings, binds the sockets, builds the node's state and starts its tasks.
    async fn try_start(mut self, runtime: Arc<dyn Runtime>) -> Result<(Node, Watch), StartError> {
        self.check()?;

        let simulated = simulated::current();
        if let Some(process) = &simulated {
            self.ignore_files(&**process);
            process.delay_start().await;
        }

        // Peers cannot dial `0.0.0.0` or `[::]`, so the node needs another address to advertise.
        // Port 0 stands for the port that is bound below.
        if self.must_find_address() {
            let seeds = self.seed_list()?;
            let OwnAddress { ip, reason } =
                own_address::find(&*runtime, self.listen, &seeds).await?;
            tracing::info!(
                target: "chinwag::node", local = %self.id, "the node advertises {ip}: {reason}"
            );
            self.advertise = Some(SocketAddr::new(ip, 0));
        }

        // The members of the last run serve as further seeds.
        let member_file = self.member_file.take();
        if let Some(file) = &member_file {
            self.seeds.push((file.name(), Some(file.source())));
        }

        let sockets = bind(&*runtime, self.listen, self.config.planes).await?;
        let addr: SocketAddr = Address::from(advertised(self.advertise, sockets.addr)).into();

        // On Windows a refused connection is no evidence of a crash: Windows reports it after 2 s,
        // and also refuses for a process that is only slow.
        if cfg!(windows) && !simulated::is_running() {
            self.config.refusals = false;
        }
        // At the address of a proxy or NAT, a refused connection does not show that this node has
        // ended (`docs/protocol.md` §4.15.7).
        if self.config.refusals && !is_own_address(&*runtime, addr.ip(), sockets.addr.ip()).await {
            self.config.refusals = false;
        }

        let drift_max = self.drift_max;
        let shared = self.assemble(runtime, NodeKind::Member { addr, bound: sockets.addr })?;
        announce(&shared);

        // The watch is created before the node's task, so that it misses no event.
        let watch = shared.view.watch();
        NodeTask::spawn(&shared, sockets);
        let node = Node::new(shared);

        if let Some(file) = member_file {
            file.keep(&node);
        }
        if let Some(process) = simulated {
            process.report_start(StartedMember::new(&node, drift_max));
        }
        Ok((node, watch))
    }

    /// Removes the settings that would make a simulated node write to the real disk.
    fn ignore_files(&mut self, process: &dyn simulated::Process) {
        if self.member_file.take().is_some() {
            process.report_ignored_file("member_file");
        }
        #[cfg(feature = "secure")]
        if self.encryption.keyring_file.take().is_some() {
            process.report_ignored_file("keyring_file");
        }
    }

    /// Returns whether the node listens on all interfaces, and has no address to advertise.
    fn must_find_address(&self) -> bool {
        self.advertise.is_none() && self.listen.ip().is_unspecified()
    }

    /// Validates the seeds, RPC limits, metadata, addresses, cluster name and secret before any
    /// socket is bound.
    fn check(&self) -> Result<(), StartError> {
        self.seed_list()?;
        self.rpc.validate().map_err(StartError::RpcConfig)?;
        self.metadata.as_ref().map_err(|error| StartError::Metadata(*error))?;

        let addr = self.advertise.unwrap_or(self.listen);
        if !self.can_advertise(addr.ip()) {
            return Err(StartError::NoAddress(addr));
        }

        let is_exposed = |addr: &SocketAddr| !addr.ip().to_canonical().is_loopback();
        match [addr, self.listen].into_iter().find(is_exposed) {
            Some(exposed) => self.check_exposed(exposed),
            None => Ok(()),
        }
    }

    /// Validates the settings that a node needs if other hosts can reach it at `addr`.
    fn check_exposed(&self, addr: SocketAddr) -> Result<(), StartError> {
        // Two clusters with the default name could merge by accident.
        let has_name = self.cluster.is_some() || self.config.cluster != CLUSTER_DEFAULT;
        if !has_name {
            return Err(StartError::NoClusterName(addr));
        }

        // No stranger can reach a simulated node.
        let needs_secret = !self.trusts_network && !simulated::is_running();
        if needs_secret && !self.encryption.has_secret() {
            return Err(StartError::NoSecret(addr));
        }
        Ok(())
    }

    /// Returns whether `ip` names a single host, or the start will search for an address instead.
    fn can_advertise(&self, ip: IpAddr) -> bool {
        if ip.is_unspecified() {
            // Search for an address only if a seed or a chosen cluster name shows that other hosts
            // should reach this node.
            let cluster = self.cluster.as_ref().unwrap_or(&self.config.cluster);
            let expects_peers = cluster != CLUSTER_DEFAULT || !self.seeds.is_empty();
            return self.must_find_address() && expects_peers;
        }

        let is_broadcast = matches!(ip, IpAddr::V4(ip) if ip.is_broadcast());
        !ip.is_multicast() && !is_broadcast
    }
}

impl<R: Ambient> Builder<R> {
    /// Starts the node like [`Builder::start_on`], on the caller's current runtime.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(self) -> Result<on::Node<R>, StartError> {
        self.start_watched().await.map(|(node, _)| node)
    }

    /// Starts the node like [`Builder::start_watched_on`], on the caller's current runtime.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start_watched(self) -> Result<(on::Node<R>, Watch), StartError> {
        let runtime = simulated::runtime_or::<R>().map_err(StartError::NoRuntime)?;
        let (node, watch) = self.start_watched_on(runtime).await?;
        Ok((on::Node::from(node), watch))
    }
}

impl<R> fmt::Debug for Builder<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("id", &self.id)
            .field("listen", &self.listen)
            .field("cluster", &self.cluster)
            .field("seeds", &self.seeds.iter().map(|(name, _)| name).collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}
