//! `chinwag leases`: the voters of `chinwag-leases`, and the holder of each slot.

use std::collections::{BTreeMap, BTreeSet};

use chinwag_leases::operator::{Describe, Grant, ListGrants, Operator, Report};
use chinwag_tokio::{Code, NodeId, Status};
use serde_json::json;

use crate::output::{self, Table, quoted};
use crate::session::{Failure, Session, reason, taken_out};

/// The report of each voter that any member lists, or the reason why there is none.
type Voters = BTreeMap<NodeId, Result<Report, String>>;

/// Prints the voters, and then the slots of the lease `name` or of all leases.
pub(crate) async fn run(session: &Session, name: Option<&str>) -> Result<(), Failure> {
    let (voters, lists) = voters(session).await?;
    print_voters(session, &voters)?;
    let answers = |id: &&NodeId| voters[id].is_ok();
    if let Some(list) =
        lists.iter().find(|list| 2 * list.iter().filter(answers).count() <= list.len())
    {
        let list = session.names().list(list);
        return Err(Failure::Refused(format!("no majority of the voters {list} answers")));
    }
    let known = voters.values().flatten().flat_map(|report| report.names.iter().cloned());
    let known: BTreeMap<_, _> =
        known.filter(|(lease, _)| name.is_none_or(|name| name == lease)).collect();
    if let Some(name) = name
        && known.is_empty()
    {
        return Err(Failure::Refused(format!("no voter knows a lease named {name:?}")));
    }
    let names = session.names();
    let mut table = Table::new(&["LEASE", "SLOT", "HOLDER", "TOKEN"]);
    for (lease, count) in &known {
        let grants = grants(session, &voters, lease).await?;
        for slot in 0..(*count).min(chinwag_leases::limits::SLOTS_MAX) {
            let grant = agreed(&lists, |voter| grants.get(&(voter, slot)).copied());
            let (holder, token) = grant.map(|grant| (grant.holder, grant.token)).unzip();
            if session.json {
                let holder = holder.map(NodeId::get);
                let line =
                    json!({ "lease": lease, "slot": slot, "holder": holder, "token": token });
                output::json(&names.annotate(line, &["holder"]))?;
                continue;
            }
            let holder = holder.map_or_else(|| "vacant".to_owned(), |id| names.label(id));
            let token = token.map(|token| token.to_string()).unwrap_or_default();
            table.row([quoted(lease, &[]), slot.to_string(), holder, token]);
        }
    }
    if session.json || known.is_empty() {
        return Ok(());
    }
    output::line("")?;
    table.print()
}

/// Asks all members. Returns the voters, and the different lists of them that members use.
async fn voters(session: &Session) -> Result<(Voters, BTreeSet<Vec<NodeId>>), Failure> {
    let describe = |id| async move {
        let client = session.guest.client::<Operator>(id).timeout(session.timeout);
        taken_out::<Report>(&client.call(&Describe).await?)
    };
    let answers = session.visit(|_| true, describe).await.into_iter();
    let mut reports: BTreeMap<_, _> =
        answers.map(|answered| (answered.member.id, answered.result)).collect();
    let lists: BTreeSet<_> =
        reports.values().flatten().map(|report| report.voters.clone()).collect();
    if lists.is_empty() {
        return Err(Failure::Refused("no live member has leases that answer this tool".into()));
    }
    // A node that has never voted and is not ready may have a wrong list, which binds no other.
    let voting = reports
        .values()
        .flatten()
        .filter(|report| report.problem.is_none() || !report.names.is_empty());
    let in_use: BTreeSet<_> = voting.map(|report| report.voters.clone()).collect();
    let why_not = |status: Status| match status.code {
        Code::UnknownService => "it has no leases that answer this tool".into(),
        _ => reason(&status),
    };
    let report = |id| match reports.remove(&id) {
        Some(report) => (id, report.map_err(why_not)),
        None => (id, Err("it is no live member".to_owned())),
    };
    let listed: BTreeSet<_> = lists.iter().flatten().copied().collect();
    Ok((listed.into_iter().map(report).collect(), if in_use.is_empty() { lists } else { in_use }))
}

fn print_voters(session: &Session, voters: &Voters) -> Result<(), Failure> {
    let names = session.names();
    let mut table = Table::new(&["VOTER", "NAME", "STATE", "DETAIL"]);
    for (id, report) in voters {
        let (state, detail) = match report {
            Ok(Report { problem: None, .. }) => ("ready", None),
            Ok(Report { problem: Some(problem), .. }) => ("waiting", Some(format!("it {problem}"))),
            Err(why) => ("silent", Some(why.clone())),
        };
        if session.json {
            let line = json!({ "voter": id.get(), "state": state, "detail": detail });
            output::json(&names.annotate(line, &["voter"]))?;
        } else {
            let [id, name] = names.cells(*id);
            table.row([id, name, state.to_owned(), detail.unwrap_or_default()]);
        }
    }
    if session.json { Ok(()) } else { table.print() }
}

/// Returns the grants of the lease `name` by voter and slot, from the voters that have answered.
async fn grants(
    session: &Session,
    voters: &Voters,
    name: &str,
) -> Result<BTreeMap<(NodeId, u32), Grant>, Failure> {
    let request = &ListGrants(name.to_owned());
    let list = |id| async move {
        let client = session.guest.client::<Operator>(id).timeout(session.timeout);
        taken_out::<Vec<Grant>>(&client.call(request).await?)
    };
    let mut grants = BTreeMap::new();
    for answered in session.visit(|id| voters.get(&id).is_some_and(Result::is_ok), list).await {
        let voter = answered.member.id;
        let own = answered
            .result
            .map_err(|status| Failure::of(&session.names().label(voter), &status))?;
        grants.extend(own.into_iter().map(|grant| ((voter, grant.slot), grant)));
    }
    Ok(grants)
}

/// Returns the grant of one slot that a majority of one of the `lists` has, if there is one.
fn agreed(lists: &BTreeSet<Vec<NodeId>>, of: impl Fn(NodeId) -> Option<Grant>) -> Option<Grant> {
    lists.iter().find_map(|list| {
        let grants = || list.iter().filter_map(|voter| of(*voter));
        grants().find(|grant| 2 * grants().filter(|other| other == grant).count() > list.len())
    })
}
