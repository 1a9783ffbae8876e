//! A Valkey primary with two replicas, from the `valkey-server` on `PATH`.

use std::net::{Ipv4Addr, TcpListener};
use std::process::{Command, Stdio};

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{Client, Medium, Operation, Process, VALUE, key};
use crate::store::{Fault, LOOK_EVERY, PATIENCE};

const PROGRAM: &str = "valkey-server";
/// The number of keys in one command of the initial load.
const BATCH: usize = 1_000;
/// The timeout of `WAIT` and `WAITAOF`, in milliseconds.
const WAIT_MAX: &str = "30000";

/// Returns the version of the server, or `None` if there is none.
pub(super) fn version() -> Option<String> {
    let text =
        String::from_utf8(Command::new(PROGRAM).arg("--version").output().ok()?.stdout).ok()?;
    text.split(' ').find_map(|word| word.strip_prefix("v=")).map(str::to_owned)
}

pub(super) struct Cluster {
    port: u16,
    medium: Medium,
    _servers: [(Process, TempDir); 3],
}

impl Cluster {
    pub(super) async fn start(medium: Medium, keys: u64) -> Result<Self, Fault> {
        let port = free_port()?;
        let replica =
            || serve(free_port()?, medium, &["--replicaof", "127.0.0.1", &port.to_string()]);
        let primary = serve(port, medium, &["--repl-diskless-sync-delay", "0"])?;
        let listens = async {
            loop {
                match Connection::open(port, medium).await {
                    Ok(connection) => return connection,
                    Err(_) => sleep(LOOK_EVERY).await,
                }
            }
        };
        let mut connection =
            timeout(PATIENCE, listens).await.map_err(|_| "Valkey does not listen")?;
        let (servers, value) = ([primary, replica()?, replica()?], str::from_utf8(&VALUE)?);
        connection.ask(&[&["WAIT", "2", WAIT_MAX]], &[&[":2"]]).await?;
        for first in (0..keys).step_by(BATCH) {
            let keys: Vec<String> = (first..keys).take(BATCH).map(key).collect();
            let set = Vec::from_iter(
                ["MSET"].into_iter().chain(keys.iter().flat_map(|key| [key, value])),
            );
            connection.ask(&[&set, &["WAIT", "2", WAIT_MAX]], &[&["+OK"], &[":2"]]).await?;
        }
        Ok(Self { port, medium, _servers: servers })
    }

    pub(super) async fn clients(&self, count: usize) -> Result<Vec<Connection>, Fault> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(Connection::open(self.port, self.medium).await?);
        }
        Ok(clients)
    }
}

/// Valkey cannot choose a port itself.
fn free_port() -> Result<u16, Fault> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port())
}

fn serve(port: u16, medium: Medium, more: &[&str]) -> Result<(Process, TempDir), Fault> {
    let (mut command, files) = (Command::new(PROGRAM), tempfile::tempdir()?);
    command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""]).args(more);
    if medium != Medium::Memory {
        command.args(["--appendonly", "yes", "--appendfsync", "always"]);
    }
    Ok((Process(command.current_dir(&files).stdout(Stdio::null()).spawn()?), files))
}

/// A minimal client, so that a client library's cost is not counted against Valkey.
pub(super) struct Connection {
    stream: BufReader<TcpStream>,
    medium: Medium,
    text: String,
}

impl Connection {
    async fn open(port: u16, medium: Medium) -> Result<Self, Fault> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::new(stream), medium, text: String::new() })
    }

    /// Sends `commands` in one write. `lines` has the allowed texts of each line of the replies.
    async fn ask(&mut self, commands: &[&[&str]], lines: &[&[&str]]) -> Result<(), Fault> {
        use std::fmt::Write as _;
        self.text.clear();
        for words in commands {
            write!(self.text, "*{}\r\n", words.len())?;
            words.iter().try_for_each(|word| write!(self.text, "${}\r\n{word}\r\n", word.len()))?;
        }
        self.stream.write_all(self.text.as_bytes()).await?;
        for allowed in lines {
            self.text.clear();
            self.stream.read_line(&mut self.text).await?;
            if !allowed.contains(&self.text.trim_end()) {
                return Err(
                    format!("Valkey answers {:?}, not one of {allowed:?}", self.text).into()
                );
            }
        }
        Ok(())
    }
}

impl Client for Connection {
    async fn run(&mut self, operation: Operation, key: &str) -> Result<(), Fault> {
        let value = str::from_utf8(&VALUE)?;
        let (set, wait, copies) = (&["SET", key, value], &["WAIT", "1", WAIT_MAX], &[":1", ":2"]);
        match (operation, self.medium) {
            (Operation::FirstGet | Operation::RepeatedGet, _) => {
                self.ask(&[&["GET", key]], &[&["$100"], &[value]]).await
            }
            (Operation::Put, Medium::Memory) => self.ask(&[set, wait], &[&["+OK"], copies]).await,
            // Without `WAIT` before it, `WAITAOF` stalls for up to a second.
            (Operation::Put, _) => {
                let synced = &["WAITAOF", "1", "1", WAIT_MAX];
                self.ask(&[set, wait, synced], &[&["+OK"], copies, &["*2"], &[":1"], copies]).await
            }
        }
    }
}
