//! [`Args`]: the command line.

mod lists;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use chinwag_tokio::cluster::{cluster_warning, seed_warnings};
use chinwag_tokio::security::KeyId;
use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::Shell;

use crate::members::State;
use crate::output;
use crate::who::Who;

const EXIT_CODES: &str = "Exit codes: 0 done, 1 the cluster or a member refused, or a part \
                          cannot serve, 2 the command line is wrong, 3 no member answered.";

/// Inspects and changes a running chinwag cluster.
///
/// It connects as a guest, without joining. Most commands need the extension `Admin` of the
/// package `chinwag-admin` on the nodes.
///
/// These commands work without it: `members`, `watch`, `why`, `ping`, `call`, `leases` and
/// `store replicas`.
///
/// Give a member by its name or its id. If `2` is the id of one member and the name of another,
/// write `id:2` or `name:2`.
#[derive(Debug, Parser)]
#[command(name = "chinwag", version, after_help = EXIT_CODES)]
pub(crate) struct Args {
    /// Print JSON, one object a line
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Args {
    /// Parses the command line and the environment, or ends the process with an error.
    pub(crate) fn read() -> Self {
        Self::parse_line(std::env::args_os()).unwrap_or_else(|mut error| {
            // clap blames the flag also for a value that came from its variable.
            let blamed = error.get(ContextKind::InvalidArg).map(ToString::to_string);
            let blamed = blamed.as_deref().and_then(|argument| argument.split(' ').next());
            if blamed == Some("<KEY>") {
                // The value may be the secret itself, in place of its id.
                error.insert(ContextKind::InvalidValue, ContextValue::String("(hidden)".into()));
            }
            match empty_variables().iter().find(|(flag, _)| Some(&**flag) == blamed) {
                Some((_, why)) => clap::Error::raw(ErrorKind::InvalidValue, format!("{why}\n")),
                None => error,
            }
            .exit()
        })
    }

    /// Returns the grammar of the command line, in which every command takes the lists too.
    pub(crate) fn grammar() -> clap::Command {
        lists::add_to_subcommands(Self::command())
    }

    fn parse_line(line: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let matches = Self::grammar().try_get_matches_from(line)?;
        let mut args = Self::from_arg_matches(&matches)?;
        lists::gather(&matches, &mut args.cluster);
        Ok(args)
    }

    /// Warns of the values that may explain a failure to connect.
    pub(crate) fn warn_of_typos(&self) {
        let empty = empty_variables().into_iter().map(|(_, why)| why);
        empty.chain(cluster_warning(&self.cluster.name)).for_each(|warning| output::warn(&warning));
    }

    /// Warns of mistyped seeds, which would go unnoticed while another seed answers.
    pub(crate) fn warn_of_seeds(&self) {
        for warning in self.cluster.seeds.iter().flat_map(|list| seed_warnings(list)) {
            output::warn(&warning);
        }
    }
}

/// Returns each flag whose variable is set but empty, with a sentence that says so.
fn empty_variables() -> Vec<(String, String)> {
    let command = Args::command();
    let all = command.get_arguments().filter_map(|arg| arg.get_long().zip(arg.get_env()));
    let empty =
        all.filter(|(_, name)| std::env::var_os(name).is_some_and(|value| value.is_empty()));
    let described = empty.map(|(flag, name)| {
        (format!("--{flag}"), format!("{} is empty: give it a value, or unset it", name.display()))
    });
    described.collect()
}

/// Parses a timeout, and warns if it is zero.
pub(crate) fn duration(typed: &str) -> Result<Duration, String> {
    let time = chinwag_tokio::protocol::time::parse_duration(typed)?;
    if time.is_zero() {
        output::warn("a timeout of zero does not turn it off: requests time out at once");
    }
    Ok(time)
}

/// Returns the parser of a file's name. It refuses `-`, which other tools take for a stream.
pub(crate) fn file_name() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match path.as_os_str() == "-" {
        true => Err("give a path: `-` stands for no stream here"),
        false => Ok(path),
    })
}

/// Which cluster, and how to get in.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Cluster")]
pub(crate) struct Cluster {
    /// A member to ask first; several are separated by commas
    #[arg(
        short,
        long = "seed",
        value_name = "HOST:PORT",
        env = "CHINWAG_SEEDS",
        value_delimiter = ',',
        default_value = "127.0.0.1:7000"
    )]
    pub(crate) seeds: Vec<String>,
    /// The cluster's name
    #[arg(
        long = "cluster",
        global = true,
        value_name = "NAME",
        env = "CHINWAG_CLUSTER",
        default_value = "chinwag"
    )]
    pub(crate) name: String,
    /// The file with the cluster's secret, if it has one; repeat it while the secret is changed
    #[arg(long = "secret", value_name = "FILE", env = "CHINWAG_SECRET_FILE")]
    #[arg(hide_env_values = true)] // it may be the secret itself, by mistake
    pub(crate) secrets: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) certificate: Certificate,
    /// A header to send with every call, such as a token that an interceptor checks. Repeat it for
    /// several; the variable has one on each line
    #[arg(long = "header", value_name = "NAME=VALUE", env = "CHINWAG_HEADERS")]
    #[arg(hide_env_values = true)]
    pub(crate) headers: Vec<String>,
    /// How long a member may take to answer. If all seeds are silent, the tool waits at least 5s.
    /// `evict` and `leave` wait a fifth of it for the reports by which they refuse or warn
    #[arg(
        long,
        global = true,
        value_name = "TIME",
        default_value = "5s",
        value_parser = duration
    )]
    pub(crate) timeout: Duration,
}

/// Who the tool is, in a cluster with certificates.
#[derive(Debug, clap::Args)]
pub(crate) struct Certificate {
    /// The tool's certificate, with those that lead to a root after it, if the cluster has
    /// certificates
    #[arg(long, global = true, value_name = "FILE", env = "CHINWAG_CERT_FILE")]
    pub(crate) cert: Option<PathBuf>,
    /// The certificate's private key
    #[arg(long = "key", global = true, value_name = "FILE", env = "CHINWAG_KEY_FILE")]
    #[arg(hide_env_values = true)]
    pub(crate) private_key: Option<PathBuf>,
    /// The roots that the certificates of members have to lead to
    #[arg(long, global = true, value_name = "FILE", env = "CHINWAG_CA_FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Revocation lists, by which the tool refuses members
    #[arg(long, global = true, value_name = "FILE", env = "CHINWAG_CRL_FILE")]
    pub(crate) crl: Option<PathBuf>,
    /// The trust domain: a certificate names spiffe://DOMAIN/CLUSTER/ID
    #[arg(
        long,
        global = true,
        value_name = "DOMAIN",
        env = "CHINWAG_TRUST_DOMAIN",
        default_value = "chinwag"
    )]
    pub(crate) trust_domain: String,
    /// The id that the tool calls itself by [default: that of its certificate]
    #[arg(long = "id", global = true, value_name = "N")]
    pub(crate) own_id: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show whether the members, Raft, the store and the leases can serve, and if not, why
    ///
    /// VOTERS counts the voters that work, and SPARE how many more may be lost. LEADER names a
    /// Raft group's leader. LAG is the number of entries that the slowest replica of a Raft group
    /// lacks. With more than 20 parts, shards in the same state share a line. A condition that no
    /// node meets is listed as a part that is down. Empty columns are omitted.
    ///
    /// `missing` lists the voters that are down, starting or failed, or whose writes have made no
    /// progress for 5 s. A hung disk shows only once something is written. `no link` names two
    /// voters that cannot call each other, in a part of up to nine voters. SPARE may then be too
    /// high, so ask with `--without`.
    ///
    /// A Raft group is unknown while its followers hear a leader that the tool cannot ask. For
    /// example, a leader that is out of file descriptors can keep serving, but accepts no
    /// connection from the tool.
    ///
    /// The exit code is 1 if a part is down or unknown, if two Raft groups have one name, or if no
    /// member is known to be healthy. It is also 1 if at least half of the members are dead or
    /// silent, and the others report no part.
    ///
    /// `--without` assumes a crash, and fails if a named member is unknown or silent. A member that
    /// leaves hands its vote in the store over, so this check can refuse a harmless leave.
    Status {
        /// Judge as if these members had stopped, separated by commas
        #[arg(long, value_name = "NODE", value_delimiter = ',', value_parser = Who::listed)]
        without: Vec<Who>,
    },
    /// Found the store and the Raft groups of a new cluster
    ///
    /// Run it once, at the first deployment, and again when a release adds a store or a group. It
    /// permits the parts that wait now, or that start before their node's set-up ends. The permit
    /// ends with the node's process. The command waits for all voters, and prints what it has
    /// founded.
    ///
    /// It changes no part that it finds, but it cannot see one that it cannot reach. So if the
    /// cluster has had data, mount or recover that instead. Never run it at every start.
    Init {
        /// How long the nodes may take to start
        #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration)]
        wait: Duration,
    },
    /// List the members, and the latest that died or left
    ///
    /// It lists the latest five that died, and the latest five that left. CLOCK is how far a
    /// member's clock is ahead of this host's.
    ///
    /// `--json` lists all members, with more fields. In the JSON of every command, `id_str` has the
    /// id as a string, and each other field with ids also has a `_str` and a `_name` form.
    Members {
        /// List all members in these states, separated by commas
        #[arg(long = "state", value_name = "STATE", value_delimiter = ',')]
        states: Vec<State>,
    },
    /// Print the members, and then each change
    ///
    /// It also prints when it loses and regains contact with the cluster, and when it has dropped
    /// events because its reader was slow. These events have no member. In JSON, they are
    /// `contact_lost`, `contact_regained` and `events_lost`.
    Watch,
    /// Show the members and their calls live in the terminal, until `q`
    ///
    /// Call rates, failures and p99 latency cover the last five seconds.
    Top,
    /// Show the status, the members, their calls and events live on a local web page, until ctrl-C
    ///
    /// The page takes no commands and has no password. It rejects foreign `Host` headers, which
    /// prevents DNS rebinding.
    Serve {
        /// The address to serve the page on
        #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7080")]
        listen: SocketAddr,
    },
    /// Print what each member has seen of another one: why it was declared dead, for example
    ///
    /// It searches each node's last 1,000 events. Without `Admin`, it shows only the cause of a
    /// death. In JSON, each member that could not be asked gets a line with `id` and `error`.
    Why {
        /// The name or id of the member
        member: Who,
    },
    /// Measure round trips to a member
    Ping {
        /// The name or id of the member
        member: Who,
        /// The number of pings
        #[arg(short, long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
        count: u32,
    },
    /// Print what a member has counted since it started
    Stats {
        /// The name or id of the member
        member: Who,
    },
    /// Remove a broken member that does not leave; only a new process can return
    Evict {
        /// The name or id of the member
        member: Who,
        /// Act even if the store, a Raft group or the leases then lose their majority
        #[arg(long)]
        force: bool,
    },
    /// Make a member leave gracefully; its process keeps running
    Leave {
        /// The name or id of the member
        member: Who,
        /// Act even if the store, a Raft group or the leases then lose their majority
        #[arg(long)]
        force: bool,
    },
    /// Call a method whose request and reply are raw bytes, and print the reply as it came
    Call {
        /// The name or id of the member
        member: Who,
        /// The name of the service
        service: String,
        /// The name of the method
        method: String,
        /// The request; `-` reads it from standard input
        #[arg(default_value = "")]
        body: String,
    },
    /// Change the cluster's secret while it runs: `install`, then `use`, then `remove`
    #[command(subcommand)]
    Keys(Keys),
    /// List the voters of leases, and the holder and the token of each slot
    ///
    /// It fails without a majority of the voters.
    Leases {
        /// List only the slots of the lease with this name
        lease: Option<String>,
    },
    /// List or change the voters of a Raft group, or back it up
    #[command(subcommand)]
    Raft(crate::raft::Raft),
    /// List the replicas of the store, or forget one that is gone for good
    #[command(subcommand)]
    Store(crate::store::Store),
    /// Print the completion script of a shell
    Completions {
        /// The shell
        shell: Shell,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Keys {
    /// List the keys, with the members that use, accept or lack them
    List,
    /// Write a new secret to a new file; needs no cluster
    Generate {
        /// The new file
        #[arg(value_parser = file_name())]
        file: PathBuf,
    },
    /// Have every member accept the secret of a file, beside the one in use
    Install {
        /// The file, which may be a pipe such as /dev/stdin
        #[arg(value_parser = file_name())]
        file: PathBuf,
    },
    /// Have every member encrypt with a key that all of them accept
    Use {
        /// The key's id, as `list` and `install` print it
        key: KeyId,
    },
    /// Remove a key from every member, once nobody uses it
    ///
    /// Running guests that have only this key are shut out: give them the new secret first.
    ///
    /// The command fails if a member was declared dead for being silent, because that member may
    /// only be paused and would return with the old key. Pass `--ignore-dead` if you know that its
    /// process has ended.
    Remove {
        /// The key's id, as `list` prints it
        key: KeyId,
        /// Succeed although members have died of silence, and may only be paused
        #[arg(long)]
        ignore_dead: bool,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Args::grammar().debug_assert();
    }

    #[test]
    fn options_may_come_after_the_command() {
        let line = ["chinwag", "ping", "7", "--seed", "a:1,b:2", "--json", "--timeout", "500ms"];
        let args = Args::parse_line(line.map(OsString::from)).expect("parsed");
        assert_eq!(args.cluster.seeds, ["a:1", "b:2"]);
        assert_eq!(args.cluster.timeout, Duration::from_millis(500));
        assert!(args.json && matches!(args.command, Command::Ping { count: 4, .. }));
    }

    #[test]
    fn a_list_has_the_values_from_before_within_and_after_the_command() {
        let line = "chinwag -s a:1 --secret x --header a=1 keys --seed b:2,c:3 --header b=2 list \
                    --secret y --header c=3";
        let args = Args::parse_line(line.split(' ').map(OsString::from)).expect("parsed");
        assert_eq!(args.cluster.seeds, ["a:1", "b:2", "c:3"]);
        assert_eq!(args.cluster.secrets, ["x", "y"].map(PathBuf::from));
        assert_eq!(args.cluster.headers, ["a=1", "b=2", "c=3"]);
    }
}
