//! `chinwag init`: founds the store and the Raft groups of a new cluster.
//!
//! Each round first asks all members which parts exist, and then permits the others. So a part that
//! exists on any member in reach gets no permit, and members that start late are included.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag_admin::wire::{FoundingStatus, GetFounding, GetStatus, PermitFounding};
use chinwag_tokio::{Code, NodeId, Status};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::output;
use crate::session::{Failure, Session, reason};
use crate::status::screen::titles;

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(100);

type PartNames = BTreeSet<String>;

/// The knowledge that the rounds have gathered.
#[derive(Default)]
struct Progress {
    /// The parts that have existed on any member, in any round.
    existing: PartNames,
    /// The parts that were founded after the first round.
    founded: PartNames,
    /// The members on which each part is missing, in the last round.
    missing: BTreeMap<String, Vec<NodeId>>,
    /// The members whose set-up ran in the last round.
    setting_up: Vec<NodeId>,
    /// The members that did not answer in the last round, or refused the permit.
    refusals: BTreeMap<NodeId, Status>,
}

/// Runs rounds until all parts exist, or until `wait` has passed since the tool has `begun`.
pub(crate) async fn run(session: &Session, begun: Instant, wait: Duration) -> Result<(), Failure> {
    let connected = Instant::now();
    let mut progress = Progress::default();
    progress.survey(session).await;
    let earlier = progress.existing.clone();

    let mut was_done = false;
    loop {
        progress.permit(session).await;
        if progress.is_refused() {
            return progress.report(session).await;
        }

        sleep(PAUSE).await;
        progress.survey(session).await;
        progress.founded.retain(|part| !earlier.contains(part));

        // Members answer at different moments, so a founder may show only in the next round.
        let is_done = progress.is_done(connected.elapsed() >= session.timeout);
        if (is_done && was_done) || begun.elapsed() >= wait {
            progress.permit(session).await;
            return progress.report(session).await;
        }
        was_done = is_done;
    }
}

impl Progress {
    /// Asks all members which of their parts exist.
    async fn survey(&mut self, session: &Session) {
        self.missing.clear();
        self.setting_up.clear();
        self.refusals.clear();

        for answered in session.visit(|_| true, |id| status_of(session, id)).await {
            let id = answered.member.id;
            match answered.result {
                Ok(status) => self.add(id, status),
                Err(refusal) => _ = self.refusals.insert(id, refusal),
            }
        }
    }

    fn add(&mut self, id: NodeId, status: FoundingStatus) {
        self.existing.extend(status.found);
        self.existing.extend(status.founded.iter().cloned());
        self.founded.extend(status.founded);

        for part in status.missing {
            self.missing.entry(part).or_default().push(id);
        }
        if status.is_setting_up {
            self.setting_up.push(id);
        }
    }

    /// Permits all parts that do not exist, on the members that have just answered.
    async fn permit(&mut self, session: &Session) {
        let permit = PermitFounding { except: Vec::from_iter(self.existing.iter().cloned()) };
        let has_answered = |id| !self.refusals.contains_key(&id);

        for answered in session.visit(has_answered, |id| session.ask(id, &permit)).await {
            match answered.result {
                // A node of release 0.2.0 needs no permit.
                Err(refusal) if refusal.code != Code::UnknownMethod => {
                    self.refusals.insert(answered.member.id, refusal);
                }
                _ => {}
            }
        }
    }

    /// Returns the parts that exist nowhere, and the new ones that some replica still lacks.
    fn awaited(&self) -> impl Iterator<Item = (&String, &Vec<NodeId>)> {
        let is_awaited = |part| !self.existing.contains(part) || self.founded.contains(part);
        self.missing.iter().filter(move |(part, _)| is_awaited(*part))
    }

    /// Returns whether all replicas of a missing part take no commands, so that waiting is useless.
    fn is_refused(&self) -> bool {
        let refuses = |id| self.refusals.get(id).is_some_and(|it| it.code == Code::AppError);
        self.awaited().any(|(part, ids)| !self.existing.contains(part) && ids.iter().all(refuses))
    }

    /// Returns whether nothing is left to wait for. Members without any part may be about to start
    /// one, until the tool `is_impatient`.
    fn is_done(&self, is_impatient: bool) -> bool {
        let may_start_parts = self.existing.is_empty() && !is_impatient;
        self.awaited().next().is_none() && self.setting_up.is_empty() && !may_start_parts
    }

    /// Prints the parts that exist, and fails if any is still awaited, or if there is none.
    async fn report(&self, session: &Session) -> Result<(), Failure> {
        self.print_existing(session)?;

        let mut problems = Vec::new();
        if let Some((part, hosts)) = self.awaited().next() {
            let parts = titles(self.awaited().map(|(part, _)| part.as_str()));
            problems.push(format!("the founding of {parts} has not ended"));
            problems.extend(self.reason_to_wait(session, part, hosts).await);
        } else if self.existing.is_empty() {
            problems.push("no member reports a store or a Raft group".to_owned());
        }
        let has_failed = !problems.is_empty();

        let names = session.names();
        for (id, refusal) in &self.refusals {
            problems.push(format!("node {}: {}", names.label(*id), reason(refusal)));
        }
        if !self.setting_up.is_empty() {
            let members = names.list(&self.setting_up);
            problems
                .push(format!("the set-up of {members} has not ended, and may start more parts"));
        }

        if has_failed {
            return Err(Failure::Refused(problems.join("; ")));
        }
        for problem in &problems {
            output::warn(problem);
        }
        Ok(())
    }

    fn print_existing(&self, session: &Session) -> Result<(), Failure> {
        if session.json {
            for part in &self.existing {
                output::json(&json!({ "part": part, "founded": self.founded.contains(part) }))?;
            }
            return Ok(());
        }

        let found = &self.existing - &self.founded;
        for (label, parts) in [("founded", &self.founded), ("already there", &found)] {
            if !parts.is_empty() {
                output::line(&format!("{label}: {}", titles(parts.iter().map(String::as_str))))?;
            }
        }
        Ok(())
    }

    /// Returns the reason for which one of `hosts` waits for `part`. It prefers one with a permit.
    async fn reason_to_wait(
        &self,
        session: &Session,
        part: &str,
        hosts: &[NodeId],
    ) -> Option<String> {
        let id = *hosts.iter().min_by_key(|id| self.refusals.contains_key(id))?;
        let status = session.ask(id, &GetStatus).await.ok()?;
        let condition = status.conditions.into_iter().find(|condition| condition.name == part)?;
        Some(format!("{part} on node {}: {}", session.names().label(id), condition.reason?))
    }
}

/// Asks the member `id` which of its parts exist.
async fn status_of(session: &Session, id: NodeId) -> Result<FoundingStatus, Status> {
    match session.ask(id, &GetFounding).await {
        Err(status) if status.code == Code::UnknownMethod => {}
        answer => return answer,
    }

    // Release 0.2.0 shows a roster or a log entry only in a part's version.
    let mut status = FoundingStatus::default();
    for part in session.ask(id, &GetStatus).await?.parts {
        let keeps_data = part.name == "store" || part.name.starts_with("raft ");
        if keeps_data && part.version.0 > 0 {
            status.found.push(part.name);
        }
    }
    Ok(status)
}
