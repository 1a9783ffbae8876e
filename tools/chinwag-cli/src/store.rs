//! `chinwag store`: the replicas of `chinwag-store`, and removing one that is gone for good.

use std::collections::BTreeMap;

use chinwag_admin::ForgetReplica;
use chinwag_store::ReplicaState;
use chinwag_store::operator::{Describe, Operator, Report};
use chinwag_tokio::{Code, NodeId, Status};
use clap::Subcommand;
use rkyv::rancor::Error;
use serde_json::json;

use crate::output::{self, Table};
use crate::session::{Failure, Session, reason};

#[derive(Debug, Subcommand)]
pub(crate) enum Store {
    /// List the replicas with their state, and how far those that join have come
    Replicas,
    /// Make every replica stop counting one that is gone for good
    ///
    /// Writes that only forgotten replicas had are lost. Never forget one that may still run.
    Forget {
        /// The id of the replica that is gone
        id: u64,
    },
}

pub(crate) async fn run(session: &Session, command: Store) -> Result<(), Failure> {
    let reports = reports(session).await?;
    match command {
        Store::Replicas => list(session, &reports),
        Store::Forget { id } => forget(session, &reports, id).await,
    }
}

/// What each live replica has answered, or why it has not.
type Reports = BTreeMap<u64, Result<Report, String>>;

async fn reports(session: &Session) -> Result<Reports, Failure> {
    let view = session.guest.members();
    let replicas = view.members().iter().filter(|member| member.metadata.get("store").is_some());
    let replicas: Vec<NodeId> = replicas.map(|member| member.id).collect();
    if replicas.is_empty() {
        return Err(Failure::Refused("no live member has a store".into()));
    }
    let asked = session.guest.fan_out::<Operator>(replicas).timeout(session.timeout);
    let mut calls =
        asked.begin(&Describe).map_err(|status| Failure::Refused(status.to_string()))?;
    let why_not = |status: Status| match status.code {
        Code::UnknownService => "its release of chinwag-store does not answer this tool".into(),
        _ => status.to_string(),
    };
    let mut reports = Reports::new();
    while let Some((id, reply)) = calls.next().await {
        let report = reply.map_err(why_not).and_then(|reply| {
            rkyv::deserialize::<Report, Error>(&*reply).map_err(|error| error.to_string())
        });
        reports.insert(id.get(), report);
    }
    Ok(reports)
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

fn list(session: &Session, reports: &Reports) -> Result<(), Failure> {
    let mut table = Table::new(&["ID", "STATE", "DOCUMENTS", "TOMBSTONES", "PROGRESS", "DETAIL"]);
    for (id, seen) in states(reports) {
        // A replica knows best of itself. Of another one, the state that most see is shown.
        let state = seen.iter().max_by_key(|(_, by)| (by.contains(&id), by.len()));
        let state = state.map_or("unknown", |(state, _)| state);
        let report = reports.get(&id).and_then(|report| report.as_ref().ok());
        let error = reports.get(&id).and_then(|report| report.as_ref().err());
        let is_joining = state == ReplicaState::Joining.to_string();
        let percent = report.filter(|_| is_joining).and_then(|report| {
            let held = report.documents.saturating_add(report.tombstones);
            Some(held.saturating_mul(100).checked_div(report.source_keys)?.min(100))
        });
        let (documents, tombstones) = report.map(|it| (it.documents, it.tombstones)).unzip();
        if session.json {
            output::json(&json!({
                "id": id, "state": state, "documents": documents, "tombstones": tombstones,
                "progress_percent": percent, "seen_as": seen, "error": error,
            }))?;
            continue;
        }
        let others = seen.iter().filter(|(other, _)| **other != state);
        let others = others.map(|(other, by)| format!("{other} for {}", listed(by)));
        let detail: Vec<String> = others.chain(error.cloned()).collect();
        let number = |count: Option<u64>| count.map(|it| it.to_string()).unwrap_or_default();
        table.row([
            id.to_string(),
            state.to_owned(),
            number(documents),
            number(tombstones),
            percent.map(|percent| format!("{percent}%")).unwrap_or_default(),
            detail.join("; "),
        ]);
    }
    table.print()
}

async fn forget(session: &Session, reports: &Reports, id: u64) -> Result<(), Failure> {
    if reports.contains_key(&id) {
        return Err(Failure::Refused(format!(
            "replica {id} is live: stop it before it is forgotten"
        )));
    }
    // One that has not answered may know it, too.
    let may_know = |member: NodeId| match reports.get(&member.get()) {
        Some(Ok(report)) => report.replicas.iter().any(|(known, _)| *known == id),
        other => other.is_some(),
    };
    if !reports.keys().any(|member| may_know(NodeId::new(*member))) {
        return Err(Failure::Refused(format!("no replica knows one with the id {id}")));
    }
    let (mut done, mut failures) = (Vec::new(), Vec::new());
    for answered in session.ask_some(&ForgetReplica { id }, may_know).await? {
        match answered.result {
            Ok(()) => done.push(answered.member.id.get()),
            Err(status) => {
                failures.push(format!("node {}: {}", answered.member.id, reason(&status)));
            }
        }
    }
    if session.json {
        output::json(&json!({ "id": id, "forgotten_by": done }))?;
    } else if !done.is_empty() {
        output::line(&format!("replica {id} is forgotten by {}", listed(&done)))?;
    }
    if failures.is_empty() { Ok(()) } else { Err(Failure::Refused(failures.join("; "))) }
}

fn listed(ids: &[u64]) -> String {
    ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}
