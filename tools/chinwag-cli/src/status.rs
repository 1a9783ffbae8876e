//! `status`: whether each part of the cluster can serve, and if not, why.

mod cuts;
pub(crate) mod part;
pub(crate) mod screen;
pub(crate) mod survey;
#[cfg(test)]
mod tests;

use serde_json::{Value, json};

use self::part::{Ids, Part};
use self::screen::Screen;
use self::survey::{MemberState, Survey};
use crate::names::Names;
use crate::output;
use crate::session::{Failure, Session};
use crate::who::{Found, Who};

pub(crate) async fn run(session: &Session, without: &[Who]) -> Result<(), Failure> {
    let Verdict { survey, parts, screen, failure } = Verdict::reach(session, without).await?;
    if session.json {
        let names = session.names();
        let members = survey.members.iter().map(|(id, state)| member_json(*id, state, &names));
        let parts = parts.iter().map(|part| part_json(part, &names));
        members.chain(parts).try_for_each(|line| output::json(&line))?;
    } else {
        screen.print()?;
    }

    if let Some(why) = failure {
        return Err(Failure::Refused(why));
    }
    if let Some(warning) = &screen.warning {
        output::warn(warning);
    }
    Ok(())
}

/// The result of the command, before it is printed.
struct Verdict {
    survey: Survey,
    parts: Vec<Part>,
    screen: Screen,
    /// The reason for the exit code 1, if there is one.
    failure: Option<String>,
}

impl Verdict {
    /// Asks the members, and judges the parts as if the nodes `without` had stopped.
    async fn reach(session: &Session, without: &[Who]) -> Result<Self, Failure> {
        let survey = Survey::take(session).await;
        let names = session.names();
        let mut parts = survey.parts();
        let mut stopped = Ids::new();
        for who in without {
            let id = who.any(session).await?.id.get();
            // A mistyped name must not pass as a node that nothing needs.
            if !survey.knows(id) && !parts.iter().any(|part| part.voters().contains(&id)) {
                who.live(session)?;
            }
            parts.iter_mut().for_each(|part| part.lose(id));
            stopped.insert(id);
        }
        let screen = Screen::new(&survey, &parts, &names);
        let unreported = Vec::from_iter(&stopped & &survey.unreported());
        let doubt = (!unreported.is_empty()).then(|| unknown_votes(&names.list(&unreported)));
        let mut failure = screen.failure.clone().or(doubt);
        if !stopped.is_empty() {
            let stopped = names.list(&Vec::from_iter(stopped));
            failure = failure.map(|why| format!("without {stopped}: {why}"));
        }
        Ok(Self { survey, parts, screen, failure })
    }
}

/// Returns why `member` should stay, if it answers, and a part that has a majority certainly loses
/// it when `depart` takes `member` out.
pub(crate) fn objection(
    survey: &Survey,
    member: &Found,
    depart: fn(&mut Part, u64),
) -> Option<String> {
    let id = member.id.get();
    if survey.absent().contains(&id) {
        return None;
    }

    let mut parts = survey.parts();
    parts.retain(Part::may_have_majority);
    let mut parts = weakened(parts, survey, id, depart);
    parts.retain(|part| !part.may_have_majority());
    (!parts.is_empty()).then(|| no_majority(member, "would be", &parts))
}

/// Returns warnings of the parts that lose their majority when `depart` takes `member` out of them.
pub(crate) fn losses(survey: &Survey, member: &Found, depart: fn(&mut Part, u64)) -> Vec<String> {
    let id = member.id.get();
    let parts = weakened(survey.parts(), survey, id, depart);
    let (unsure, lost): (Vec<_>, Vec<_>) = parts.into_iter().partition(Part::may_have_majority);

    let mut warnings = Vec::new();
    for (parts, verb) in [(lost, "is"), (unsure, "may be")] {
        if !parts.is_empty() {
            warnings.push(no_majority(member, verb, &parts));
        }
    }
    if survey.unreported().contains(&id) {
        warnings.push(unknown_votes(&format!("node {member}")));
    }
    warnings
}

/// Takes the node `id` out of the `parts` that count on it. Returns those that then have no known
/// majority.
fn weakened(
    mut parts: Vec<Part>,
    survey: &Survey,
    id: u64,
    depart: fn(&mut Part, u64),
) -> Vec<Part> {
    let silent = survey.silent();
    for part in &mut parts {
        // A silent voter may only be slow.
        let slow = &part.voters() & &silent;
        part.unknown.extend(slow);
    }

    parts.retain(|part| part.may_have_majority() && part.may_count_on(id));
    parts.iter_mut().for_each(|part| depart(part, id));
    parts.retain(|part| part.spare().is_none());
    parts
}

fn no_majority(member: &Found, verb: &str, parts: &[Part]) -> String {
    let parts = screen::titles(parts.iter().map(|part| &*part.name));
    format!("without node {member}, there {verb} no majority for {parts}")
}

fn unknown_votes(nodes: &str) -> String {
    format!("the votes of {nodes} are unknown, and a majority may need them")
}

fn member_json(id: u64, state: &MemberState, names: &Names) -> Value {
    let unmet = state
        .unmet()
        .map(|(name, state, reason)| json!({ "name": name, "state": state, "reason": reason }));
    let line = json!({
        "kind": "member", "id": id, "state": state.name(), "reason": state.reason(),
        "unmet": unmet.collect::<Value>(),
    });
    names.annotate(line, &["id"])
}

fn part_json(part: &Part, names: &Names) -> Value {
    let line = json!({
        "kind": "part", "part": part.name, "state": part.state().name(),
        "can_serve": part.state().can_serve(), "leader": part.leader, "voters": part.voters(),
        "answering": part.answering, "unknown": part.unknown, "spare": part.spare(),
        "voters_expected": part.size(), "lag": part.lag, "detail": screen::detail(part, names),
    });
    names.annotate(line, &["leader", "voters", "answering", "unknown"])
}
