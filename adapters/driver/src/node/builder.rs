//! [`Builder`]: from a configuration to a running [`Node`].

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
use chinwag_core::select::{NodeSelector, Spread};

use crate::base::limits::{CALL_TIMEOUT_DEFAULT, CONNECTIONS_MAX, HELD_MAX_DEFAULT};
use crate::base::runtime::{Ambient, Runtime};
use crate::base::secure;
#[cfg(feature = "secure")]
use crate::base::secure::{Certificates, Secret};
use crate::base::seeds::{SeedProvider, Source};
use crate::base::watch::Watch;
use crate::node::handle::Node;
use crate::node::identity::Identity;
use crate::node::member_file::MemberFile;
use crate::node::on;
use crate::node::own_address::{self, OwnAddress};
use crate::node::start::{Place, advertised, announce, bind, is_own_address};
use crate::node::start_error::StartError;
use crate::node::task::NodeTask;
use crate::stats::counters::Role;
use crate::stats::interceptor::Interceptor;

/// Everything about a node before it starts.
///
/// `R` says only how it starts: with [`start`](Builder::start) on the runtime of the adapter the
/// builder is from, or with [`start_on`](Builder::start_on) on any.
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
    pub(super) selector: Box<dyn NodeSelector>,
    pub(super) drift_max: Duration,
    pub(super) clock_floor: Timestamp,
    pub(super) call_timeout: Duration,
    pub(super) connections_max: usize,
    pub(super) held_max: usize,
    pub(super) interceptors: Vec<(Role, Arc<dyn Interceptor>)>,
    pub(super) encryption: secure::Wanted,
    pub(super) runtime: PhantomData<fn() -> R>,
}

/// A builder of this crate's: it starts on the runtime that [`Builder::start_on`] is given.
#[derive(Debug)]
pub enum OnRuntime {}

impl<R> Builder<R> {
    /// As [`Node::builder`]; `R` is an adapter's runtime.
    pub fn new(id: impl Into<Identity>, listen: SocketAddr) -> Self {
        let Identity { id, name } = id.into();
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
            selector: Box::new(Spread),
            drift_max: DRIFT_MAX_DEFAULT,
            clock_floor: Timestamp::default(),
            call_timeout: CALL_TIMEOUT_DEFAULT,
            connections_max: CONNECTIONS_MAX,
            held_max: HELD_MAX_DEFAULT,
            interceptors: Vec::new(),
            encryption: secure::Wanted::default(),
            runtime: PhantomData,
        }
    }

    /// The cluster's name: nodes of other clusters are not heard. On loopback it may be left out,
    /// and is `"chinwag"` then. On any other address it has to be chosen, here or in
    /// [`Builder::config`], so that two clusters which meet by accident do not merge.
    #[must_use]
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.cluster = Some(name.into());
        self
    }

    /// The cluster's secret, the same on every member: all that the node sends is encrypted, and it
    /// hears nobody who does not have the secret. Who has it is a member, and can speak for any
    /// member.
    #[cfg(feature = "secure")]
    #[must_use]
    pub fn secret(mut self, secret: Secret) -> Self {
        self.encryption.secret = Some(secret);
        self
    }

    /// The node's certificate, and the roots by which it checks those of others. Connections rest
    /// on certificates then, at both ends, and no longer on the secret: nobody is let in as a node
    /// that its certificate does not name. Datagrams need the secret still.
    #[cfg(feature = "secure")]
    #[must_use]
    pub fn certificates(mut self, certificates: Certificates) -> Self {
        self.encryption.certificates = Some(certificates);
        self
    }

    /// What the node does about others that do not encrypt, where it has a secret. Default
    /// [`SecurityMode::Required`]: it does not hear them. [`SecurityMode::Transitional`] is for the
    /// time in which a running cluster is given a secret, one node after the other.
    #[cfg(feature = "secure")]
    #[must_use]
    pub fn security(mut self, mode: SecurityMode) -> Self {
        self.encryption.mode = mode;
        self
    }

    /// The algorithms of encrypted connections, in place of `ring`'s: a validated module, say. They
    /// need TLS 1.3 and Ed25519; [`Builder::start`] fails if they lack something. The process's own
    /// default is never looked at. Datagrams are sealed by `ring` in any case.
    #[cfg(feature = "secure")]
    #[must_use]
    pub fn crypto_provider(mut self, provider: Arc<rustls::crypto::CryptoProvider>) -> Self {
        self.encryption.provider = Some(provider);
        self
    }

    /// The data centre the node is in, by which selectors spread. Default the empty name.
    #[must_use]
    pub fn data_center(self, name: &str) -> Self {
        self.metadata_entry(DATA_CENTER_KEY, name)
    }

    /// What people call the node: in events, in logs, and in the
    /// [`Display`](fmt::Display) of a [`Member`](crate::Member). It identifies nobody. A node whose
    /// id was given as a name has that name unless this gives another one.
    #[must_use]
    pub fn name(self, name: &str) -> Self {
        self.metadata_entry(NAME_KEY, name)
    }

    /// One entry of what the node says about itself. One that does not fit makes [`Builder::start`]
    /// fail.
    #[must_use]
    pub fn metadata_entry(mut self, key: &str, value: &str) -> Self {
        self.metadata = self.metadata.and_then(|metadata| metadata.with(key, value));
        self
    }

    /// Members to join through, as `host:port`, where an IPv6 address is in brackets. Any number,
    /// this node among them or not. Names are looked up again for as long as the node runs, so that
    /// parts of a cluster which have lost each other meet again (`docs/protocol.md` §4.8). None
    /// being there now is no error: joining goes on in the background, and the log says what came
    /// of each. One that is not `host:port` makes [`Builder::start`] fail. The list can change
    /// while the node runs: [`Node::add_seed`], [`Node::remove_seed`].
    #[must_use]
    pub fn seeds<T: Into<String>>(mut self, seeds: impl IntoIterator<Item = T>) -> Self {
        self.seeds.extend(seeds.into_iter().map(|seed| (seed.into(), None)));
        self
    }

    /// A function that gives addresses to join through, beside [`Builder::seeds`]: from the API of
    /// an orchestrator, say. The log calls it `name`.
    #[must_use]
    pub fn seed_provider(mut self, name: impl Into<String>, provider: impl SeedProvider) -> Self {
        self.seeds.push((name.into(), Some(Source::Provider(Arc::new(provider)))));
        self
    }

    /// A file of this node's own, in which it keeps the addresses of the members that it knows, 256
    /// at most. They are seeds as well: so a node that restarts finds its cluster although none of
    /// the other seeds is there. Where there is no file yet, the node writes one when it has found
    /// somebody. Whatever in it is no address is passed over. Not for nodes in the simulator.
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
    #[must_use]
    pub fn advertise(mut self, addr: SocketAddr) -> Self {
        self.advertise = Some(addr);
        self
    }

    /// How membership behaves. Default [`Config::lan`]. Its cluster name counts unless
    /// [`Builder::cluster`] gives one; the presets' own name is not a chosen one.
    #[must_use]
    pub fn config(mut self, config: Config) -> Self {
        self.config = config;
        self
    }

    /// Bytes that all peers together can make this node hold in large requests, and in what
    /// streams are promised and get beyond that. As many bytes again are for answers and nested
    /// calls that wait. What does not fit is refused as [`Overloaded`](crate::Code::Overloaded).
    /// Default [`HELD_MAX_DEFAULT`]. What a single peer may make it hold is in [`Builder::rpc`].
    ///
    /// It also says how many handlers may wait at once for all peers: one for each 16 KiB, 65,536
    /// by default, because each may keep as much of a small request. docs/protocol.md §5.12.9 has
    /// the sum.
    #[must_use]
    pub fn held_max(mut self, bytes: usize) -> Self {
        self.held_max = bytes;
        self
    }

    /// Limits and timers of connections.
    #[must_use]
    pub fn rpc(mut self, config: rpc::Config) -> Self {
        self.rpc = config;
        self
    }

    /// Sets the selector that [`Node::select`] uses. The default is [`Spread`].
    #[must_use]
    pub fn selector(mut self, selector: impl NodeSelector + 'static) -> Self {
        self.selector = Box::new(selector);
        self
    }

    /// How far ahead of this node's wall clock a stamp may be to be believed. Default
    /// [`DRIFT_MAX_DEFAULT`].
    #[must_use]
    pub fn drift_max(mut self, drift_max: Duration) -> Self {
        self.drift_max = drift_max;
        self
    }

    /// A bound that an earlier run persisted
    /// ([`Clock::persist_bound`](crate::Clock::persist_bound)): every stamp is past it.
    #[must_use]
    pub fn clock_floor(mut self, bound: Timestamp) -> Self {
        self.clock_floor = bound;
        self
    }

    /// How long a call may take unless its client says otherwise. Default [`CALL_TIMEOUT_DEFAULT`].
    #[must_use]
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.call_timeout = timeout;
        self
    }

    /// Connections of the node, dialled and accepted, strangers included. Beyond it, one that comes
    /// takes the place of an idle stranger, or else is closed at once and counted as
    /// [`connections_refused`](crate::Stats::connections_refused). Calls that need one fail as
    /// `Overloaded`, never sent. Default [`CONNECTIONS_MAX`].
    #[must_use]
    pub fn connections_max(mut self, connections_max: usize) -> Self {
        self.connections_max = connections_max;
        self
    }

    /// Puts an interceptor around the calls that the node makes, or around those it handles, inside
    /// of those added before.
    #[must_use]
    pub fn interceptor(mut self, role: Role, interceptor: impl Interceptor) -> Self {
        self.interceptors.push((role, Arc::new(interceptor)));
        self
    }

    /// Binds the sockets and starts the node on `runtime`. Joining goes on in the background,
    /// whether a seed is there or not.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start_on(self, runtime: Arc<dyn Runtime>) -> Result<Node, StartError> {
        self.start_watched_on(runtime).await.map(|(node, _)| node)
    }

    /// [`Builder::start_on`], with a watch that misses nothing: one taken afterwards begins with
    /// the view of its moment, but an event that is in no view, such as a conflict, may have
    /// gone by.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start_watched_on(
        mut self,
        runtime: Arc<dyn Runtime>,
    ) -> Result<(Node, Watch), StartError> {
        self.check()?;
        if self.must_find_address() {
            let seeds = self.seed_list()?;
            let OwnAddress { ip, reason } =
                own_address::find(&*runtime, self.listen, &seeds).await?;
            tracing::info!(
                target: "chinwag::node", local = %self.id, "the node advertises {ip}: {reason}"
            );
            self.advertise = Some(SocketAddr::new(ip, 0));
        }
        let member_file = self.member_file.take();
        if let Some(file) = &member_file {
            self.seeds.push((file.name(), Some(file.source())));
        }
        let sockets = bind(&*runtime, self.listen, self.config.planes).await?;
        let addr: SocketAddr = Address::from(advertised(self.advertise, sockets.addr)).into();
        if self.config.refusals && !is_own_address(&*runtime, addr.ip(), sockets.addr.ip()).await {
            self.config.refusals = false;
        }
        let is_exposed = !(addr.ip().is_loopback() && sockets.addr.ip().is_loopback());
        let shared = self.assemble(runtime, Place::Member { addr, bound: sockets.addr })?;
        announce(&shared, is_exposed);
        let watch = shared.board.watch();
        NodeTask::spawn(&shared, sockets);
        let node = Node::new(shared);
        if let Some(file) = member_file {
            file.keep(&node);
        }
        Ok((node, watch))
    }
}

impl<R> Builder<R> {
    fn must_find_address(&self) -> bool {
        self.advertise.is_none() && self.listen.ip().is_unspecified()
    }

    /// What can be wrong before a socket is bound.
    fn check(&self) -> Result<(), StartError> {
        self.seed_list()?;
        self.rpc.validate().map_err(StartError::RpcConfig)?;
        self.metadata.as_ref().map_err(|error| StartError::Metadata(*error))?;
        let has_name = self.cluster.is_some() || self.config.cluster != CLUSTER_DEFAULT;
        let addr = self.advertise.unwrap_or(self.listen);
        let is_broadcast = matches!(addr.ip(), IpAddr::V4(ip) if ip.is_broadcast());
        // Without a seed or a cluster of its own, nothing says that other hosts should reach it.
        let is_default = self.cluster.as_ref().unwrap_or(&self.config.cluster) == CLUSTER_DEFAULT;
        let may_find_address = self.must_find_address() && !(is_default && self.seeds.is_empty());
        let is_missing = addr.ip().is_unspecified() && !may_find_address;
        if is_missing || addr.ip().is_multicast() || is_broadcast {
            return Err(StartError::NoAddress(addr));
        }
        let addrs = [addr, self.listen];
        match addrs.into_iter().find(|addr| !addr.ip().is_loopback()) {
            Some(addr) if !has_name => Err(StartError::NoClusterName(addr)),
            _ => Ok(()),
        }
    }
}

impl<R: Ambient> Builder<R> {
    /// [`Builder::start_on`] the runtime that the caller is on.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(self) -> Result<on::Node<R>, StartError> {
        self.start_watched().await.map(|(node, _)| node)
    }

    /// [`Builder::start_watched_on`] the runtime that the caller is on.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start_watched(mut self) -> Result<(on::Node<R>, Watch), StartError> {
        // Windows reports a refusal after 2 s, and also refuses for a process that is only slow.
        self.config.refusals &= !cfg!(windows);
        let runtime = R::current().map_err(StartError::NoRuntime)?;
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
