//! `chinwag store`: the replicas of `chinwag-store`, and removing one that is gone for good.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _, Write as _};

use chinwag_admin::wire::ForgetReplica;
use chinwag_store::ReplicaState;
use chinwag_store::operator::{Describe, Operator, PendingHandOvers, Report};
use chinwag_tokio::{Code, Member, NodeId, Status};
use clap::Subcommand;
use serde_json::json;

use crate::output::{self, Table};
use crate::session::{Failure, Session, reason, taken_out};
use crate::who::{Found, Who};

#[derive(Debug, Subcommand)]
pub(crate) enum Store {
    /// List the replicas with their state, and how far those that join have come
    Replicas,
    /// Make every replica stop counting one that is gone for good
    ///
    /// Writes that only forgotten replicas had are lost. Never forget one that may still run.
    Forget {
        /// The name or id of the replica that is gone
        replica: Who,
    },
}

pub(crate) async fn run(session: &Session, command: Store) -> Result<(), Failure> {
    let reports = reports(session).await?;
    let pending = pending_hand_overs(session, &reports).await;
    match command {
        Store::Replicas => list(session, &reports, &pending),
        Store::Forget { replica } => {
            forget(session, &reports, &pending, &replica.any(session).await?).await
        }
    }
}

/// What each live replica has answered, or why it has not.
type Reports = BTreeMap<u64, Result<Report, String>>;

async fn reports(session: &Session) -> Result<Reports, Failure> {
    let view = session.guest.members();
    let is_replica = |id| view.get(id).is_some_and(has_store);
    let describe = |id| async move {
        let client = session.guest.client::<Operator>(id).timeout(session.timeout);
        taken_out::<Report>(&client.call(&Describe).await?)
    };
    let answers = session.visit(is_replica, describe).await;
    if answers.is_empty() {
        return Err(Failure::Refused("no live member has a store".into()));
    }
    let why_not = |status: Status| match status.code {
        Code::UnknownService => "its release of chinwag-store does not answer this tool".into(),
        _ => status.to_string(),
    };
    Ok(answers
        .into_iter()
        .map(|answered| (answered.member.id.get(), answered.result.map_err(why_not)))
        .collect())
}

/// Returns whether `member` is a replica. Its entry then has one byte, unlike a user's label.
fn has_store(member: &Member) -> bool {
    member.metadata.get("store").is_some_and(|value| value.len() == 1)
}

/// The replicas that are gone without a finished hand-over, or `None` if no replica has said which.
struct Pending(Option<BTreeSet<u64>>);

impl Pending {
    fn contains(&self, id: u64) -> Option<bool> {
        self.0.as_ref().map(|ids| ids.contains(&id))
    }

    /// Returns whether the text should say that `id` has not handed over. The state `away` says so
    /// by itself.
    fn needs_note(&self, reports: &Reports, id: u64) -> bool {
        let away = ReplicaState::Away.to_string();
        let mut seen = reports.values().flatten().flat_map(|report| &report.replicas);
        self.contains(id) == Some(true) && seen.any(|(known, state)| *known == id && *state != away)
    }
}

async fn pending_hand_overs(session: &Session, reports: &Reports) -> Pending {
    let has_answered = |id: NodeId| reports.get(&id.get()).is_some_and(Result::is_ok);
    let ask = |id| async move {
        let client = session.guest.client::<Operator>(id).timeout(session.timeout);
        taken_out::<Vec<u64>>(&client.call(&PendingHandOvers).await?)
    };
    let answers = session.visit(has_answered, ask).await.into_iter();
    let lists: Vec<Vec<u64>> = answers.filter_map(|answer| answer.result.ok()).collect();
    Pending((!lists.is_empty()).then(|| lists.into_iter().flatten().collect()))
}

/// Of each replica: its states, each with the replicas that see it so.
fn states(reports: &Reports) -> BTreeMap<u64, BTreeMap<&str, Vec<u64>>> {
    let mut states: BTreeMap<_, BTreeMap<_, Vec<_>>> =
        reports.keys().map(|id| (*id, BTreeMap::new())).collect();
    for (by, report) in reports {
        for (id, state) in report.iter().flat_map(|report| &report.replicas) {
            states.entry(*id).or_default().entry(state.as_str()).or_default().push(*by);
        }
    }
    states
}

fn list(session: &Session, reports: &Reports, pending: &Pending) -> Result<(), Failure> {
    let names = session.names();
    let mut table =
        Table::new(&["ID", "NAME", "STATE", "DOCUMENTS", "TOMBSTONES", "PROGRESS", "DETAIL"]);
    for (id, seen) in states(reports) {
        // A replica knows best of itself. Of another one, the state that most see is shown.
        let state = seen.iter().max_by_key(|(_, by)| (by.contains(&id), by.len()));
        let state = state.map_or("unknown", |(state, _)| state);
        let report = reports.get(&id).and_then(|report| report.as_ref().ok());
        let error = reports.get(&id).and_then(|report| report.as_ref().err());
        let is_joining = state == ReplicaState::Joining.to_string();
        let percent = report.and_then(|report| {
            if !is_joining {
                return None;
            }
            let held = report.documents.saturating_add(report.tombstones);
            Some(held.saturating_mul(100).checked_div(report.source_keys)?.min(100))
        });
        let (documents, tombstones) =
            report.map(|report| (report.documents, report.tombstones)).unzip();
        if session.json {
            let line = json!({
                "id": id, "state": state, "documents": documents, "tombstones": tombstones,
                "progress_percent": percent, "seen_as": seen, "error": error,
                "hand_over_pending": pending.contains(id),
            });
            output::json(&names.annotate(line, &["id", "seen_as"]))?;
            continue;
        }
        let others = seen.iter().filter(|(other, _)| **other != state);
        let others = others.map(|(other, by)| format!("{other} for {}", names.list(by)));
        let note = pending.needs_note(reports, id).then(|| "hand-over pending".to_owned());
        let detail: Vec<String> = others.chain(note).chain(error.cloned()).collect();
        let number = |count: Option<u64>| count.map(|count| count.to_string()).unwrap_or_default();
        let [id, name] = names.cells(id);
        table.row([
            id,
            name,
            state.to_owned(),
            number(documents),
            number(tombstones),
            percent.map(|percent| format!("{percent}%")).unwrap_or_default(),
            detail.join("; "),
        ]);
    }
    table.print()?;

    if reports.values().all(Result::is_err) {
        return Err(Failure::Refused("no replica has reported its state".into()));
    }
    Ok(())
}

async fn forget(
    session: &Session,
    reports: &Reports,
    pending: &Pending,
    replica: &Found,
) -> Result<(), Failure> {
    let id = replica.id.get();
    let names = session.names();
    if reports.contains_key(&id) {
        return Err(Failure::Refused(format!(
            "replica {replica} is live: stop it before it is forgotten"
        )));
    }
    // One that has not answered may know it, too.
    let may_know = |member: NodeId| match reports.get(&member.get()) {
        Some(Ok(report)) => report.replicas.iter().any(|(known, _)| *known == id),
        other => other.is_some(),
    };
    if !reports.keys().any(|member| may_know(NodeId::new(*member))) {
        return Err(Failure::Refused(format!("no replica knows the replica {replica}")));
    }
    let mut done = Vec::new();
    let mut failures = Vec::new();
    let command = ForgetReplica { id };
    for answered in session.visit(may_know, |id| session.ask(id, &command)).await {
        match answered.result {
            Ok(()) => done.push(answered.member.id.get()),
            Err(status) => {
                failures.push(format!(
                    "node {}: {}",
                    names.title_of(&answered.member),
                    reason(&status)
                ));
            }
        }
    }
    if session.json {
        let line = json!({
            "id": id, "name": replica.name, "forgotten_by": done,
            "hand_over_pending": pending.contains(id),
        });
        output::json(&names.annotate(line, &["id", "forgotten_by"]))?;
    } else if !done.is_empty() {
        output::line(&format!("replica {replica} is forgotten by {}", names.list(&done)))?;
        let loss = "it had not finished its hand-over: writes that only it holds are lost";
        if pending.needs_note(reports, id) {
            output::line(loss)?;
        } else if pending.contains(id) == Some(true) && io::stderr().is_terminal() {
            // Scripts read the one line above, and take anything on stderr for a failure.
            let _ = writeln!(io::stderr(), "{loss}");
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(Failure::Refused(failures.join("; "))) }
}
