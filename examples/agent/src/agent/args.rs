//! [`Args`]: the command line of an agent.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use chinwag::security::{Certificates, SecurityMode};
use chinwag::{Builder, Config};
use clap::error::ErrorKind;
use clap::{Parser, ValueEnum};

use super::keys;
use crate::runtime::Kind;

/// One node of a chinwag cluster, as a process.
///
/// Prints what happens in the cluster on stdout, and takes commands as lines on stdin: members,
/// call ID TEXT, select LEVEL, set K=V, broadcast TEXT, advertise ADDR,
/// now, stats, keys, install FILE, use KEY,
/// remove KEY, require, leave.
#[derive(Debug, Parser)]
#[command(name = "agent")]
pub struct Args {
    /// The node's id; no other live node may have it
    #[arg(long, value_name = "N")]
    pub id: u64,
    /// Where to listen, UDP and TCP; port 0 is the system's choice
    #[arg(long, value_name = "ADDR")]
    pub listen: SocketAddr,
    /// Where others reach the node, if that is not where it listens
    #[arg(long, value_name = "ADDR")]
    pub(super) advertise: Option<SocketAddr>,
    /// A member to join through, there yet or not; several are separated by commas
    #[arg(long = "seed", value_name = "HOST:PORT", value_parser = seeds)]
    pub seeds: Vec<String>,
    /// The cluster's name: nodes of other clusters are not heard
    #[arg(long, value_name = "NAME", default_value = "chinwag")]
    pub cluster: String,
    /// The file with the cluster's secret: everything is encrypted, and nobody without it is heard
    #[arg(long, value_name = "FILE")]
    pub(super) secret: Option<PathBuf>,
    /// Start beyond loopback without a secret: anybody who can reach the node can join
    #[arg(long)]
    pub(super) insecure: bool,
    /// A file in which the node keeps its keys, so that a restart forgets no step of a rotation
    #[arg(long, value_name = "FILE", requires = "secret")]
    pub(super) keyring: Option<PathBuf>,
    /// Also hear nodes without the secret, or without a certificate if this one has one, until the
    /// command `require`: for a running cluster
    #[arg(long, requires = "secret")]
    pub(super) transitional: bool,
    /// The node's certificate, with those that lead to a root after it
    #[arg(long, value_name = "FILE", requires_all = ["key", "ca", "secret"])]
    pub(super) cert: Option<PathBuf>,
    /// The certificate's private key
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub(super) key: Option<PathBuf>,
    /// The roots that the certificates of other nodes have to lead to
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub(super) ca: Option<PathBuf>,
    /// The trust domain of the certificates: this node's names it spiffe://DOMAIN/CLUSTER/ID
    #[arg(long, value_name = "DOMAIN", default_value = "chinwag")]
    pub(super) domain: String,
    /// Write a new secret to a file that is not there yet, and do nothing else
    #[arg(long, value_name = "FILE", exclusive = true)]
    pub(super) generate_secret: Option<PathBuf>,
    /// The data centre the node is in
    #[arg(long, value_name = "DC")]
    pub(super) data_center: Option<String>,
    /// Something the node says about itself
    #[arg(long = "meta", value_name = "K=V", value_parser = pair)]
    pub(super) metadata: Vec<(String, String)>,
    /// What kind of network the timings are for
    #[arg(long, value_enum, ignore_case = true, default_value = "lan")]
    pub(super) preset: Preset,
    /// What the node runs on
    #[arg(long, value_enum, ignore_case = true, default_value = "tokio")]
    pub(super) runtime: Kind,
    /// One JSON object for each line of output
    #[arg(long)]
    pub(super) json: bool,
    /// End at once when stdin ends: a parent that dies takes the agent with it
    #[arg(long, hide = true)]
    pub(super) tethered: bool,
}

/// `--generate-secret`, which needs none of the other arguments.
#[derive(Debug, Parser)]
#[command(name = "agent")]
pub(super) struct Generate {
    #[arg(long, value_name = "FILE")]
    pub(super) generate_secret: PathBuf,
}

impl Generate {
    /// Returns `None` if `args` do not contain `--generate-secret`.
    pub(super) fn parse(args: &[OsString]) -> Option<Result<Self, ExitCode>> {
        let is_asked = |arg: &OsString| arg.to_string_lossy().starts_with("--generate-secret");
        args.iter().any(is_asked).then(|| parsed(Self::try_parse_from(args)))
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Preset {
    /// One host
    Local,
    /// One network on which nothing stands still for long
    Fast,
    /// One network
    Lan,
    /// Several data centres
    Wan,
}

impl Preset {
    pub(super) fn config(self) -> Config {
        match self {
            Self::Local => Config::local(),
            Self::Fast => Config::fast(),
            Self::Lan => Config::lan(),
            Self::Wan => Config::wan(),
        }
    }
}

impl Args {
    /// Applies the preset, and the flags for the advertised address, encryption and metadata.
    ///
    /// # Errors
    /// The secret's file cannot be read.
    pub fn apply_options(self, mut builder: Builder) -> Result<Builder, String> {
        builder = builder.config(self.preset.config());
        if let Some(addr) = self.advertise {
            builder = builder.advertise(addr);
        }
        if self.insecure {
            builder = builder.insecure();
        }
        if let Some(file) = self.secret {
            builder = builder.secret(keys::read_secret(&file)?);
            if let Some(file) = self.keyring {
                builder = builder.keyring_file(file);
            }
            if self.transitional {
                builder = builder.security(SecurityMode::Transitional);
            }
        }
        if let (Some(cert), Some(key), Some(ca)) = (self.cert, self.key, self.ca) {
            let certificates = Certificates::new(self.domain, cert, key, ca);
            builder = builder.certificates(match self.transitional {
                true => certificates.transitional(),
                false => certificates,
            });
        }
        for (key, value) in &self.metadata {
            builder = builder.metadata_entry(key, value);
        }
        if let Some(name) = &self.data_center {
            builder = builder.data_center(name);
        }
        Ok(builder)
    }

    pub(super) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Self, ExitCode> {
        parsed(Self::try_parse_from(args))
    }
}

/// Returns the parsed arguments or an exit code. Prints help in full, and an error as one line on
/// stderr.
pub fn parsed<A>(args: Result<A, clap::Error>) -> Result<A, ExitCode> {
    args.map_err(|error| {
        if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) {
            let _ = error.print();
            return ExitCode::SUCCESS;
        }
        let _ = writeln!(io::stderr(), "{}", one_line(&error.render().to_string()));
        ExitCode::from(2)
    })
}

/// Returns the first paragraph of clap's message as one line, without the usage text.
fn one_line(message: &str) -> String {
    let paragraph = message.lines().take_while(|line| !line.trim().is_empty());
    paragraph.map(str::trim).collect::<Vec<_>>().join(" ")
}

fn seeds(list: &str) -> Result<String, &'static str> {
    let is_good = |seed: &str| {
        seed.rsplit_once(':')
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
    };
    if !chinwag::cluster::split_seeds(list).all(is_good) {
        return Err("a seed is HOST:PORT");
    }
    Ok(list.to_owned())
}

/// Parses `K=V`, for `--meta` and the command `set`.
pub(super) fn pair(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("metadata is K=V"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn presets_and_seeds_are_taken_as_people_type_them() {
        let line = "agent --id 1 --listen 127.0.0.1:0 --preset LOCAL --seed".split(' ');
        let args = Args::try_parse_from(line.chain(["a:1, b:2,"])).expect("parsed");
        assert_eq!(args.preset.config(), Config::local());
        assert!(seeds("a:1, b").is_err());
    }
}
