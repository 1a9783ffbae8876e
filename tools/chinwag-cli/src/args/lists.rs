//! The *lists*: the flags that can be repeated, both before and after a command.
//!
//! Of a global flag, clap keeps only the values after the last command that has any. So each
//! command gets these flags as its own, and their values are gathered afterwards.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};

use super::Cluster;

/// Adds the lists of `command` to its subcommands, at every depth.
pub(super) fn add_to_subcommands(command: Command) -> Command {
    let is_list = |flag: &&Arg| matches!(flag.get_action(), ArgAction::Append);
    let lists = Vec::from_iter(command.get_arguments().filter(is_list).cloned());
    add_below(command, &lists)
}

fn add_below(command: Command, lists: &[Arg]) -> Command {
    command.mut_subcommands(|subcommand| add_below(subcommand.args(lists), lists))
}

/// Sets each list of `cluster` to all its values on the command line, if it has any there.
pub(super) fn gather(matches: &ArgMatches, cluster: &mut Cluster) {
    gather_list(matches, "seeds", &mut cluster.seeds);
    gather_list(matches, "secrets", &mut cluster.secrets);
    gather_list(matches, "headers", &mut cluster.headers);
}

fn gather_list<T: Clone + Send + Sync + 'static>(
    matches: &ArgMatches,
    id: &str,
    list: &mut Vec<T>,
) {
    let levels = std::iter::successors(Some(matches), |level| Some(level.subcommand()?.1));
    let mut typed = Vec::new();
    for level in levels.filter(|level| level.value_source(id) == Some(ValueSource::CommandLine)) {
        typed.extend(level.get_many::<T>(id).into_iter().flatten().cloned());
    }

    if !typed.is_empty() {
        *list = typed;
    }
}
