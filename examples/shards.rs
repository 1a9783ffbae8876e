//! A sharded cache over HTTP: `cargo run --example shards -- examples/shards.toml`.
//!
//! Each key belongs to two nodes (`docs/owners.md`), so the death of one loses no key. Any node
//! forwards a request to the key's owners. `src/web.rs` adds `/metrics` and `/ready`.
//!
//! ```text
//!   curl -T cat.png 127.0.0.1:8001/cache/cat     any node -- Put --> both owners of "cat"
//!   curl 127.0.0.1:8002/cache/cat                any node -- Get --> the first owner that has it
//!   curl 127.0.0.1:8003/keys                     any node -- Scan -> every node, streamed
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};

use chinwag::admin::Admin;
use chinwag::cluster::WeakNode;
use chinwag::select::{Group, Picks};
use chinwag::{Code, Context, Identity, Node, Outgoing, Secret, Status, View, message, service};
use chinwag_examples::web::{self, Answer, answer};
use clap::Parser;
use futures_lite::future::or;
use http_body_util::{BodyExt, Limited};
use hyper::{Method, Request, StatusCode};
use tracing_subscriber::filter::LevelFilter;

const COPIES: usize = 2; // nodes that have a key
const VALUE_LEN_MAX: usize = 1 << 20; // bytes
const SETTINGS_LEN_MAX: usize = 1 << 20; // bytes

/// One node of a cache that is spread over a cluster.
#[derive(Parser)]
#[command(version, after_help = VARIABLES)]
struct Args {
    /// The file with the settings.
    #[arg(default_value = "examples/shards.toml")]
    file: String,
}

const VARIABLES: &str = "Variables go over the file: SHARDS_ID, SHARDS_ID_FROM_HOST, \
    SHARDS_LISTEN, SHARDS_IP, SHARDS_HTTP, SHARDS_SEEDS, SHARDS_SECRET, SHARDS_INSECURE, and \
    SHARDS_MEMBERSHIP__PRESET and the like.";

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    id: u64,
    #[serde(default)]
    id_from_host: bool, // names the node after its host, in place of `id`
    listen: SocketAddr,
    ip: Option<IpAddr>, // takes the place of the one in `listen`
    http: SocketAddr,
    secret: Option<PathBuf>, // a file, which a node needs beyond loopback
    #[serde(default)]
    insecure: bool, // trusts the network, and so needs no secret
    seeds: Seeds,
    membership: chinwag::Config,
}

#[derive(serde::Deserialize)]
#[serde(untagged, expecting = "a list of seeds, or one text with commas between them")]
enum Seeds {
    List(Vec<String>),
    Text(String),
}

fn settings(file: &str) -> Result<Settings, Box<dyn Error + Send + Sync>> {
    let of_file = read_toml(file).map_err(|error| format!("cannot read {file}: {error}"))?;
    let variables = config::Environment::with_prefix("SHARDS").prefix_separator("_");
    // Variables stay text until a field asks for a number. `try_parsing` would turn a large id, or
    // the name `1.10`, into a float.
    let sources = config::Config::builder().add_source(of_file);
    let settings = sources.add_source(variables.separator("__")).build()?.try_deserialize();
    Ok(settings.map_err(|error| format!("in {file} or the variables SHARDS_*: {error}"))?)
}

/// Reads the TOML file `name`, whose ending `.toml` may be left out.
fn read_toml(name: &str) -> Result<config::Config, Box<dyn Error>> {
    let with_ending = format!("{name}.toml");
    let lacks_ending = !Path::new(name).is_file() && Path::new(&with_ending).is_file();
    let path = if lacks_ending { &with_ending } else { name };

    let text = chinwag::extension::read_text(path, SETTINGS_LEN_MAX)?;
    let file = config::File::from_str(&text, config::FileFormat::Toml);
    Ok(config::Config::builder().add_source(file).build()?)
}

/// The reason why a node rejected a request.
#[message(app_error = "shards")]
#[derive(Debug, PartialEq)]
pub(crate) enum ShardError {
    /// As this node sees the cluster, the key belongs to others.
    NotOwner,
    /// The value is too long. The field is its length in bytes.
    TooLong(u64),
}

impl fmt::Display for ShardError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotOwner => f.write_str("the key belongs to other nodes"),
            Self::TooLong(len) => write!(f, "{len} bytes are more than {VALUE_LEN_MAX}"),
        }
    }
}

/// A write's timestamp and value. The later write wins, regardless of the order of arrival.
#[message]
#[derive(Clone, Default)]
struct Entry(u64, Vec<u8>);

#[message(name = "get", reply = Option<Entry>)]
struct Get(String);

#[message(name = "put")]
struct Put(String, Entry);

#[message(name = "scan", outgoing = String)]
struct Scan;

struct Shard {
    entries: Mutex<BTreeMap<String, Entry>>,
    group: Group, // the nodes that have keys
}

impl Shard {
    fn with<T>(&self, change: impl FnOnce(&mut BTreeMap<String, Entry>) -> T) -> T {
        change(&mut self.entries.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the `COPIES` owners of `key`, or all nodes if there are fewer.
    fn owners(&self, key: &str) -> Picks {
        let nodes = self.group.topology();
        let count = COPIES.min(nodes.len() + usize::from(nodes.has_local()));
        self.group.owners(key, count).unwrap_or_default()
    }

    fn check_owner(&self, cx: &Context, key: &str) -> Result<(), ShardError> {
        let is_owner = cx.node().is_some_and(|node| self.owners(key).contains(&node.id()));
        if is_owner { Ok(()) } else { Err(ShardError::NotOwner) }
    }
}

struct Shards(Arc<Shard>);

#[service(name = "shards")]
impl Shards {
    async fn get(&self, cx: &Context, get: View<Get>) -> Result<Option<Entry>, Status> {
        self.0.check_owner(cx, &get.0)?;
        Ok(self.0.with(|entries| entries.get(get.0.as_str()).cloned()))
    }

    async fn put(&self, cx: &Context, put: View<Put>) -> Result<(), Status> {
        let key = put.0.as_str();
        let stamp = put.1.0.to_native();
        let value = &put.1.1;
        self.0.check_owner(cx, key)?;
        if value.len() > VALUE_LEN_MAX {
            return Err(ShardError::TooLong(value.len() as u64).into());
        }
        self.0.with(|entries| {
            let entry = entries.entry(key.into()).or_default();
            if entry.0 < stamp {
                *entry = Entry(stamp, value.to_vec());
            }
        });
        Ok(())
    }

    async fn scan(&self, _: View<Scan>, mut keys: Outgoing<String>) -> Result<(), Status> {
        for key in self.0.with(|entries| entries.keys().cloned().collect::<Vec<_>>()) {
            keys.send(&key).await?; // waits for a slow reader
        }
        Ok(())
    }
}

/// One node's handle to the cache.
#[derive(Clone)]
pub(crate) struct Cache {
    node: WeakNode,
    shard: Arc<Shard>,
}

impl Cache {
    /// Starts a shard on `node`. Fails if the node already has one.
    pub(crate) fn start(node: &Node) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let group = node.group(|member| member.has("role", "shards"));
        let shard = Arc::new(Shard { entries: Mutex::default(), group });
        let cache = Self { node: node.downgrade(), shard };
        node.add_service(Shards(cache.shard.clone()))?;
        node.set_metadata_entry("role", "shards")?;
        let mut events = node.watch();
        let mover = cache.clone();
        let mut follow = Box::pin(async move {
            while events.next().await.is_some() {
                mover.move_keys().await;
            }
        });
        let runtime = node.runtime();
        let leaving = node.leaving();
        node.spawn_critical("moving keys", async move {
            or(leaving, &mut follow).await;
            runtime.spawn(follow); // keys still move during the leave, but do not delay it
            Ok(())
        });
        Ok(cache)
    }

    fn node(&self) -> Result<Node, Status> {
        self.node.upgrade().ok_or_else(|| Status::new(Code::Unavailable, "the node has ended"))
    }

    /// Writes `value` to the owners of `key`. Fails if none of them has taken it.
    pub(crate) async fn put(&self, key: &str, value: Vec<u8>) -> Result<(), Status> {
        let stamp = self.node()?.clock().now().get();
        let results = self.place(&Put(key.into(), Entry(stamp, value))).await?;
        if results.iter().any(Result::is_ok) { Ok(()) } else { results.into_iter().collect() }
    }

    /// Sends `put` to each owner of its key, and returns their results.
    async fn place(&self, put: &Put) -> Result<Vec<Result<(), Status>>, Status> {
        let mut results = Vec::new();
        for owner in self.shard.owners(&put.0) {
            results.push(self.node()?.client::<Shards>(owner).call(put).await.map(drop));
        }
        Ok(results)
    }

    /// Sends each entry to its owners after a membership change. If this node is not an owner, it
    /// drops the entry once all owners have it, unless a newer one has arrived meanwhile.
    async fn move_keys(&self) {
        for (key, entry) in self.shard.with(|entries| entries.clone()) {
            let stamp = entry.0;
            let placed = self.place(&Put(key.clone(), entry)).await;
            let is_own = self.node().is_ok_and(|node| self.shard.owners(&key).contains(&node.id()));
            if !is_own && placed.is_ok_and(|results| results.iter().all(Result::is_ok)) {
                let is_same = |stored: &Entry| stored.0 == stamp;
                self.shard.with(|all| {
                    if all.get(&key).is_some_and(is_same) {
                        all.remove(&key);
                    }
                });
            }
        }
    }

    /// The value of `key`, from the first owner that has it. Fails if the last one does not answer.
    pub(crate) async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Status> {
        let mut result = Ok(None);
        for owner in self.shard.owners(key) {
            match self.node()?.client::<Shards>(owner).call(&Get(key.into())).await {
                Ok(found) if found.is_some() => return Ok(found.as_ref().map(|of| of.1.to_vec())),
                found => result = found.map(|_| None),
            }
        }
        result
    }

    /// Returns the keys of all nodes. Fails if any node fails.
    pub(crate) async fn keys(&self) -> Result<BTreeSet<String>, Status> {
        let node = self.node()?;
        let mut all = BTreeSet::new();
        for member in self.shard.group.topology().iter().chain([node.id()]) {
            let mut keys = node.client::<Shards>(member).open(&Scan).await?;
            while let Some(key) = keys.next().await {
                all.insert(key?.as_str().into());
            }
        }
        Ok(all)
    }

    async fn answer(&self, request: Request<hyper::body::Incoming>) -> Result<Answer, Status> {
        let path = request.uri().path().to_owned();
        let Some(key) = path.strip_prefix("/cache/") else {
            let keys: Vec<_> = self.keys().await?.into_iter().collect();
            return Ok(answer(StatusCode::OK, keys.join("\n")));
        };
        if request.method() == Method::PUT {
            let body = Limited::new(request.into_body(), 2 * VALUE_LEN_MAX).collect().await;
            let Ok(body) = body else { return Ok(answer(StatusCode::PAYLOAD_TOO_LARGE, "")) };
            self.put(key, body.to_bytes().into()).await?;
            return Ok(answer(StatusCode::CREATED, ""));
        }
        let value = self.get(key).await?;
        Ok(value.map_or(answer(StatusCode::NOT_FOUND, ""), |value| answer(StatusCode::OK, value)))
    }
}

fn refused(status: &Status) -> Answer {
    let fits = !matches!(status.app_error(), Some(ShardError::TooLong(_)));
    let code = if fits { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::PAYLOAD_TOO_LARGE };
    answer(code, status.to_string())
}

#[expect(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
pub(crate) fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

/// Runs a node with the settings in the file that is the first argument, until it is asked to stop.
#[tokio::main(flavor = "current_thread")]
#[expect(clippy::print_stderr, reason = "ports can be the system's choice")]
async fn run() -> Result<(), Box<dyn Error + Send + Sync>> {
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr).log_internal_errors(false);
    log.with_max_level(LevelFilter::WARN).init();
    let Settings { id, id_from_host, listen, ip, mut http, secret, insecure, seeds, membership } =
        settings(&Args::parse().file)?;
    let id = if id_from_host { Identity::of_host()? } else { id.into() };
    let listen = SocketAddr::new(ip.unwrap_or(listen.ip()), listen.port());
    if ip.is_some_and(|ip| ip.is_ipv6()) && http.ip().is_unspecified() {
        http.set_ip(Ipv6Addr::UNSPECIFIED.into()); // probes come to the pod's address
    }
    let (stop, stopped) = async_channel::bounded(1);
    ctrlc::set_handler(move || _ = stop.try_send(()))?; // SIGTERM, too
    let seeds = match seeds {
        Seeds::List(list) => list,
        Seeds::Text(text) => vec![text], // the builder splits it
    };
    let mut node = chinwag::tokio::Node::builder(id, listen).config(membership).seeds(seeds);
    if let Some(file) = secret {
        node = node.secret(Secret::from_file(file)?);
    }
    if insecure {
        node = node.insecure();
    }
    let node = node.start().await?;
    node.add_extension(Admin::default()).await?; // for the tool `chinwag`
    let cache = Cache::start(&node)?;
    let http = web::serve(&node, http, move |request| {
        let cache = cache.clone();
        async move { cache.answer(request).await.unwrap_or_else(|status| refused(&status)) }
    });
    let view = node.members();
    let http = http.await?;
    eprintln!("node {} is at {} and serves http://{http}", view.local(), node.advertised_addr());
    // During the leave, /ready fails, and open requests and calls finish.
    Ok(node.run(async { Ok(()) }, stopped.recv()).await?)
}
