//! `chinwag raft`: the voters and backups of any `Replicated`.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use chinwag_admin::Administration;
use chinwag_admin::wire::{BackupTaken, SetVoters, TakeBackup};
use chinwag_tokio::extension::sync_folder_of;
use clap::Subcommand;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::args::{duration, file_name};
use crate::output::{self, Table};
use crate::scene::interrupted;
use crate::session::{Failure, Session, taken_out};
use crate::status::part::{Ids, Part};
use crate::status::screen::titles;
use crate::status::survey::Survey;
use crate::who::Who;

#[derive(Debug, Subcommand)]
pub(crate) enum Raft {
    /// List the voters of a group, or change them with `--set`
    Voters {
        #[command(flatten)]
        group: Group,
        /// Make exactly these nodes the voters, separated by commas; start new replicas first
        #[arg(long, value_name = "NODE", value_delimiter = ',', value_parser = Who::listed)]
        set: Vec<Who>,
    },
    /// Save the state of a group in a new file on this host, for `Replicated::recover`
    ///
    /// A voter builds the backup in memory. It needs a majority. The file gets mode 600.
    Backup {
        #[command(flatten)]
        group: Group,
        /// The new file
        #[arg(value_parser = file_name())]
        file: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Group {
    /// The name of the state machine, as `status` prints it after "raft"
    group: String,
    /// The number of the shard, if the group has one
    #[arg(long, value_name = "N")]
    shard: Option<u64>,
    /// How long the state may take to be copied
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration)]
    wait: Duration,
}

pub(crate) async fn run(session: &Session, command: Raft) -> Result<(), Failure> {
    match command {
        Raft::Voters { group, set } if set.is_empty() => list(session, &group.find(session).await?),
        Raft::Voters { group, set } => set_voters(session, &group, &set).await,
        // Dropping the backup removes its temporary file.
        Raft::Backup { group, file } => tokio::select! {
            saved = backup(session, &group, &file) => saved,
            () = interrupted() => Err(Failure::Refused("the backup was interrupted".into())),
        },
    }
}

impl Group {
    async fn find(&self, session: &Session) -> Result<Part, Failure> {
        self.find_in(session, &Survey::take(session).await)
    }

    /// Finds the group for a command. Waits for slow members only if its leader, a majority or one
    /// of the `needed` nodes has not reported.
    async fn find_for_command(&self, session: &Session, needed: &[Who]) -> Result<Part, Failure> {
        let survey = Survey::take_briefly(session).await;
        let found = self.find_in(session, &survey);
        let suffices = |part: &Part| {
            let is_host = |who: &Who| {
                who.live(session).is_ok_and(|member| part.hosts.contains(&member.id.get()))
            };
            part.leader.is_some() && part.may_have_majority() && needed.iter().all(is_host)
        };
        if survey.silent().is_empty() || found.as_ref().is_ok_and(suffices) {
            return found;
        }
        self.find(session).await
    }

    fn find_in(&self, session: &Session, survey: &Survey) -> Result<Part, Failure> {
        let shard = self.shard.map(|shard| format!(" shard {shard}")).unwrap_or_default();
        let name = format!("{}{shard}", self.group);
        let mut parts = survey.parts();
        parts.retain(|part| !part.hosts.is_empty() && part.name.starts_with("raft "));
        // The name may be copied whole from `status`.
        let position = |name: &str| parts.iter().position(|part| part.name == name);
        if let Some(at) = position(&format!("raft {name}")).or_else(|| position(&name)) {
            return Ok(parts.swap_remove(at));
        }
        let mut why = format!("no member reports the Raft group {name}");
        let others = titles(parts.iter().filter_map(|part| part.name.strip_prefix("raft ")));
        if !others.is_empty() {
            why += &format!("; there are: {others}");
        }
        for (reason, ids) in survey.unknown_by_reason() {
            why += &format!("; no report from {}: {reason}", session.names().list(&ids));
        }
        Err(Failure::Refused(why))
    }
}

fn list(session: &Session, part: &Part) -> Result<(), Failure> {
    let names = session.names();
    let mut table = Table::new(&["VOTER", "NAME", "STATE"]);
    for id in part.voters() {
        let state = match id {
            _ if part.unknown.contains(&id) => "unknown",
            _ if part.leader == Some(id) => "leader",
            _ if part.answering.contains(&id) => "follower",
            _ => "missing",
        };
        if session.json {
            output::json(&names.annotate(json!({ "voter": id, "state": state }), &["voter"]))?;
        } else {
            let [id, name] = names.cells(id);
            table.row([id, name, state.into()]);
        }
    }
    table.print()
}

/// Returns the nodes to send a command to: the voters that answer with their leader first, or else
/// one other host of the group.
fn recipients(part: &Part) -> Vec<u64> {
    let mut ids = Vec::from_iter(part.answering.iter().copied());
    ids.sort_by_key(|id| part.leader != Some(*id));
    if ids.is_empty() { Vec::from_iter(part.hosts.first().copied()) } else { ids }
}

async fn set_voters(session: &Session, group: &Group, wanted: &[Who]) -> Result<(), Failure> {
    let mut part = group.find_for_command(session, wanted).await?;
    // A silent leader may have just died, so no majority may depend on it.
    if let Some(leader) = part.silent_leader {
        part.lose(leader);
    }
    let names = session.names();
    let mut voters = Ids::new();
    let refused = |why| Err(Failure::Refused(format!("the voters are unchanged: {why}")));
    // The leader would wait for each of these mistakes until the deadline.
    for who in wanted {
        let node = who.any(session).await?;
        let id = node.id.get();
        if !part.voters().contains(&id) && !part.hosts.contains(&id) {
            return refused(format!("node {node} reports no replica of {}", part.name));
        }
        if !voters.insert(id) {
            return refused(format!("node {node} is named twice"));
        }
    }
    if !part.may_have_majority() {
        return refused("no majority of them answers; start them, or recover the group".into());
    }
    if 2 * voters.intersection(&(&part.hosts | &part.unknown)).count() <= voters.len() {
        return refused("no majority of the new voters answers".into());
    }
    let recipient = recipients(&part)[0];
    let voters = Vec::from_iter(voters);
    let client = session.guest.client::<Administration>(recipient).timeout(group.wait);
    let changed = client.call(&SetVoters { part: part.name.clone(), voters: voters.clone() }).await;
    changed.map_err(|status| Failure::of(&names.label(recipient), &status))?;
    if session.json {
        let line = json!({ "part": part.name, "voters": voters });
        return output::json(&names.annotate(line, &["voters"]));
    }
    output::line(&format!("the voters of {} are {}", part.name, names.list(&voters)))
}

async fn backup(session: &Session, group: &Group, path: &Path) -> Result<(), Failure> {
    if path.symlink_metadata().is_ok() {
        return Err(Failure::of_file(
            path,
            &io::Error::other("it exists already; name a new file"),
        ));
    }
    let part = group.find_for_command(session, &[]).await?;
    let names = session.names();
    let mut refusals = Vec::new();
    for id in recipients(&part) {
        let index = match download(session, id, &part, group.wait, path).await {
            Ok(taken) => taken.index,
            Err(Failure::Refused(why)) => {
                refusals.push(why);
                continue;
            }
            Err(local) => return Err(local),
        };
        let name = &part.name;
        let file = path.display().to_string();
        if session.json {
            let line = json!({
                "part": name, "file": file, "from": id, "index": index, "confirmed": true,
            });
            return output::json(&names.annotate(line, &["from"]));
        }
        return output::line(&format!("{file} has {name} up to entry {index}"));
    }
    Err(Failure::Refused(refusals.join("; ")))
}

/// Streams the backup of the node `id` to `path`. The file has mode 600, and gets its name only
/// when it is complete and synced.
async fn download(
    session: &Session,
    id: u64,
    part: &Part,
    timeout: Duration,
    path: &Path,
) -> Result<BackupTaken, Failure> {
    let remote = |status| Failure::of(&session.names().label(id), &status);
    let local = |error| Failure::of_file(path, &error);
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path)).map_err(local)?;
    let client = session.guest.client::<Administration>(id).timeout(timeout);
    let mut call = client.open(&TakeBackup { part: part.name.clone() }).await.map_err(remote)?;
    while let Some(chunk) = call.next().await {
        file.write_all(&chunk.map_err(remote)?).map_err(local)?;
    }
    let taken: BackupTaken =
        call.reply().await.and_then(|reply| taken_out(&reply.body)).map_err(remote)?;

    file.as_file().sync_all().map_err(local)?;
    file.persist_noclobber(path).map_err(|failed| local(failed.error))?;
    sync_folder_of(path).map_err(local)?;
    Ok(taken)
}
