//! Emulated hosts for tests and benches. Each host is a network namespace with its own address.
//!
//! They need Linux, root (or CAP_NET_ADMIN and CAP_SYS_ADMIN), `ip`, `nsenter` and `/dev/net/tun`.
#![cfg(target_os = "linux")]

mod wire;

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::task::JoinSet;
use tun_rs::{AsyncDevice, DeviceBuilder};

pub use crate::wire::{Bottleneck, Counts, Line, Wire};

/// Hosts connected by a [`Wire`]. Dropping this deletes them.
pub struct Hosts {
    /// The links between the hosts.
    pub wire: Wire,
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
pub fn addr(at: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, at)
}

impl Hosts {
    /// Creates hosts 1 to `count`. Fails if this system does not allow it.
    pub fn new(count: u8) -> io::Result<Self> {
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
        // From here on, dropping `self` deletes the namespace.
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
    pub fn move_to(&self, place: usize, at: u8) -> io::Result<()> {
        let Host { name, interface, device } = &self.hosts[place];
        ip(&["-n", name, "addr", "flush", "dev", interface])?;
        ip(&["-n", name, "addr", "add", &format!("{}/24", addr(at)), "dev", interface])?;
        ip(&["-n", name, "link", "set", interface, "up"])?;
        self.wire.plug(at, device);
        Ok(())
    }

    /// Adds the address `at` to the host at index `place`. Its source address stays the same.
    pub fn add_address(&self, place: usize, at: u8) -> io::Result<()> {
        let Host { name, interface, device } = &self.hosts[place];
        ip(&["-n", name, "addr", "add", &format!("{}/24", addr(at)), "dev", interface])?;
        self.wire.plug_too(at, device);
        Ok(())
    }

    /// Makes later connections of the host at index `place` use CUBIC. Without this, they use the
    /// congestion control of this system.
    pub fn use_cubic(&self, place: usize) -> io::Result<()> {
        let Host { name, interface, .. } = &self.hosts[place];
        let network = format!("{}/24", addr(0));
        ip(&["-n", name, "route", "change", &network, "dev", interface, "congctl", "cubic"])
    }

    /// Returns the `nsenter` argument that enters the host at index `place`.
    pub fn entry(&self, place: usize) -> String {
        format!("--net=/run/netns/{}", self.hosts[place].name)
    }

    /// Returns a function that moves its calling thread to the host at index `place`.
    pub fn thread_entry(&self, place: usize) -> impl Fn() + Send + Sync + use<> {
        let path = format!("/run/netns/{}", self.hosts[place].name);
        let namespace = File::open(path).expect("it exists");
        move || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
                .expect("this process has created the host");
        }
    }

    /// Returns the name of the interface of the host at index `place`.
    pub fn interface(&self, place: usize) -> &str {
        &self.hosts[place].interface
    }

    /// Returns the number of hosts.
    pub fn count(&self) -> usize {
        self.hosts.len()
    }
}

impl Drop for Hosts {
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
pub fn run(command: &str, args: &[&str]) -> io::Result<String> {
    let failed =
        |reason: &str| io::Error::other(format!("`{command} {}`: {reason}", args.join(" ")));
    let output =
        Command::new(command).args(args).output().map_err(|error| failed(&error.to_string()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(failed(String::from_utf8_lossy(&output.stderr).trim()))
}
