//! Runs agents on emulated hosts. Each host is a network namespace with its own address.
//!
//! This needs root (or CAP_NET_ADMIN and CAP_SYS_ADMIN), `ip`, `nsenter` and `/dev/net/tun`. If one
//! is missing, each test prints a line and is skipped. `what_this_host_allows` prints its line even
//! when output is captured.

mod addresses;
mod backoff;
mod overheard;
mod stories;
mod wire;

use std::io;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use chinwag_agent::process::{Agent, Program};
use chinwag_agent::runtime::Kind;
use tokio::task::JoinSet;
use tun_rs::{AsyncDevice, DeviceBuilder};

use crate::common::{Cluster, program, within};
use wire::Wire;

/// The port of every agent.
const PORT: u16 = 7946;

/// Hosts connected by a [`Wire`]. Dropping the network deletes them.
struct Network {
    wire: Wire,
    hosts: Vec<Host>,
    carriers: JoinSet<()>,
}

struct Host {
    /// The network namespace.
    name: String,
    /// The interface in it.
    interface: String,
    device: Arc<AsyncDevice>,
}

/// Returns the address of host `at`. The range is reserved for documentation, so a packet that
/// escapes is not routed.
fn addr(at: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, at)
}

fn listen(at: u8) -> String {
    format!("{}:{PORT}", addr(at))
}

impl Network {
    /// Creates hosts 1 to `count`. Prints the reason and returns `None` if this system cannot.
    #[expect(clippy::print_stdout, reason = "the line that says what is skipped")]
    fn of(count: u8) -> Option<Self> {
        let made = Self::make(count);
        made.inspect_err(|reason| println!("skipped: hosts in network namespaces: {reason}")).ok()
    }

    /// Creates hosts 1 to `count`. Fails if this system does not allow it.
    fn make(count: u8) -> io::Result<Self> {
        sweep();
        let mut network = Self { wire: Wire::new(), hosts: Vec::new(), carriers: JoinSet::new() };
        for at in 1..=count {
            match network.add(at) {
                Ok(()) => {}
                // The first host shows whether the system allows this. A later failure is a bug.
                Err(reason) if at == 1 => return Err(reason),
                Err(reason) => panic!("host {at}: {reason}"),
            }
        }
        Ok(network)
    }

    fn add(&mut self, at: u8) -> io::Result<()> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("{}{number}", prefix(std::process::id()));
        // An interface name may have at most 15 bytes. It must be unique on this system until the
        // interface moves into its namespace.
        let interface = format!("cw{}.{number}", std::process::id());
        run("nsenter", &["--version"])?;
        ip(&["netns", "add", &name])?;
        let device = match DeviceBuilder::new().name(&interface).enable(false).build_async() {
            Ok(device) => Arc::new(device),
            Err(error) => {
                ip(&["netns", "del", &name])?;
                return Err(io::Error::new(error.kind(), format!("/dev/net/tun: {error}")));
            }
        };
        // From here on, dropping the network deletes the namespace.
        self.hosts.push(Host {
            name: name.clone(),
            interface: interface.clone(),
            device: device.clone(),
        });
        ip(&["link", "set", &interface, "netns", &name])?;
        ip(&["-n", &name, "link", "set", "lo", "up"])?;
        self.move_to(self.hosts.len() - 1, at)?;
        self.carriers.spawn(self.wire.clone().carry(device));
        Ok(())
    }

    /// Changes the address of the host at index `place`.
    fn move_to(&self, place: usize, at: u8) -> io::Result<()> {
        let Host { name, interface, device } = &self.hosts[place];
        ip(&["-n", name, "addr", "flush", "dev", interface])?;
        ip(&["-n", name, "addr", "add", &format!("{}/24", addr(at)), "dev", interface])?;
        ip(&["-n", name, "link", "set", interface, "up"])?;
        self.wire.plug(at, device);
        Ok(())
    }

    /// Adds the address `at` to the host at index `place`. Its source address stays the same.
    fn add_address(&self, place: usize, at: u8) -> io::Result<()> {
        let Host { name, interface, device } = &self.hosts[place];
        ip(&["-n", name, "addr", "add", &format!("{}/24", addr(at)), "dev", interface])?;
        self.wire.plug_too(at, device);
        Ok(())
    }

    /// Returns the `nsenter` argument that enters the host at index `place`.
    fn entry(&self, place: usize) -> String {
        format!("--net=/run/netns/{}", self.hosts[place].name)
    }

    /// Starts an agent that listens at `listen(at)` on the host at index `place`.
    async fn start(&self, cluster: &mut Cluster, place: usize, id: u64, at: u8, seeds: &[&str]) {
        let program = self.program(place);
        cluster.start_as(&program, id, &listen(at), seeds, &[]).await;
    }

    /// Starts agent `at` with the preset `wan` on host `at`. It joins the agent `seed`.
    async fn start_far(&self, at: u8, seed: u8, runtime: Kind) -> Agent {
        let own = listen(at);
        let seed = listen(seed);
        let line = format!("--id {at} --listen {own} --seed {seed} --preset wan --json --tethered");
        let args = Vec::from_iter(line.split(' ').chain(["--runtime", runtime.name()]));
        let program = self.program(usize::from(at - 1));
        within("it listens", Agent::start_like(&program, at.into(), &args)).await
    }

    /// Returns the program that runs an agent on the host at index `place`.
    fn program(&self, place: usize) -> Program {
        program().started_by("nsenter", &[&self.entry(place)])
    }

    /// Starts agent n on host n for all hosts, with the first two as seeds.
    async fn agents(&self) -> Cluster {
        let mut cluster = Cluster::empty();
        for (place, at) in (1..).take(self.hosts.len()).enumerate() {
            self.start(&mut cluster, place, at.into(), at, &[&listen(1), &listen(2)]).await;
        }
        cluster
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for host in &self.hosts {
            // A namespace that is still in use is freed when its last process exits.
            _ = ip(&["netns", "del", &host.name]);
        }
    }
}

/// Returns the prefix of the names of a process's namespaces.
fn prefix(process: u32) -> String {
    format!("chinwag-{process}-")
}

/// Deletes the namespaces left behind by killed test processes.
fn sweep() {
    let Ok(left) = std::fs::read_dir("/run/netns") else { return };
    for name in left.flatten().filter_map(|entry| entry.file_name().into_string().ok()) {
        let process = name
            .strip_prefix("chinwag-")
            .and_then(|rest| rest.split('-').next()?.parse::<u32>().ok());
        if process
            .is_some_and(|process| !std::path::Path::new(&format!("/proc/{process}")).exists())
        {
            // Another test may be deleting it too.
            _ = ip(&["netns", "del", &name]);
        }
    }
}

fn ip(args: &[&str]) -> io::Result<()> {
    run("ip", args).map(drop)
}

/// Runs a command, and returns its output.
fn run(command: &str, args: &[&str]) -> io::Result<String> {
    let failed =
        |reason: &str| io::Error::other(format!("`{command} {}`: {reason}", args.join(" ")));
    let output =
        Command::new(command).args(args).output().map_err(|error| failed(&error.to_string()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(failed(String::from_utf8_lossy(&output.stderr).trim()))
}
