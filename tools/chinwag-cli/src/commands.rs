//! The commands about one member.

use std::io::{self, IsTerminal as _, Read as _};
use std::time::Duration;

use chinwag_admin::Describe;
use chinwag_admin::wire::{
    Count, Counts, Evict, GoneMember, Leave, ListEvents, MethodCounts, SeenEvent,
};
use chinwag_tokio::monitoring::Metric;
use chinwag_tokio::{Code, NodeId};
use serde_json::{Value, json};

use crate::gone::death;
use crate::load::quantile;
use crate::members::silent;
use crate::names::Names;
use crate::output::{self, Table, moment};
use crate::session::{Answered, Failure, Session, any_answered, is_answer};
use crate::status::part::Part;
use crate::status::survey::Survey;
use crate::status::{losses, objection};
use crate::who::{Found, Who};

/// How long a leave may take: a node waits for calls in flight for up to 30 s.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(45);

const PING_EVERY: Duration = Duration::from_millis(200);

pub(crate) async fn why(session: &Session, who: &Who) -> Result<(), Failure> {
    let member = who.any(session).await?;
    let answers = session.ask_all(&ListEvents { about: Some(member.id.get()) }).await;
    let seen = history(session, member.id, &answers);
    let names = session.names();
    let answers = if seen.is_empty() { any_answered(session, answers)? } else { answers };
    let mut table = Table::new(&["WHEN", "SEEN BY", "EVENT", "DETAIL"]);
    for (by, event) in &seen {
        let at = moment(event.at_nanos);
        if session.json {
            let by = by.map(NodeId::get);
            let SeenEvent { event: what, detail, .. } = event;
            let line = json!({ "at": at, "seen_by": by, "event": what, "detail": detail });
            output::json(&names.annotate(line, &["seen_by"]))?;
        } else {
            let by = by.map_or_else(String::new, |by| names.label(by));
            table.row([at, by, event.event.clone(), names.name_observers(&event.detail)]);
        }
    }
    table.print()?;
    silent(session, &answers)?;
    if seen.is_empty() {
        let have_all_answered = answers.iter().all(|answered| answered.result.is_ok());
        let asked = if have_all_answered { "member" } else { "member that answers" };
        return Err(Failure::Refused(format!("no {asked} has seen anything of node {member}")));
    }
    Ok(())
}

/// Returns the events about `id` in time order, each with its observer. If no member reports any,
/// returns the death or leave in the guest's own view.
pub(crate) fn history(
    session: &Session,
    id: NodeId,
    answers: &[Answered<Vec<SeenEvent>>],
) -> Vec<(Option<NodeId>, SeenEvent)> {
    let seen = answers.iter().flat_map(|answered| {
        let events = answered.result.iter().flatten();
        events.map(|event| (Some(answered.member.id), event.clone()))
    });
    let mut seen: Vec<_> = seen.collect();
    seen.sort_by_key(|(_, event)| event.at_nanos);
    if seen.is_empty() {
        let view = session.guest.members();
        let now = session.guest.now();
        seen.extend(view.gone().iter().find(|gone| gone.member.id == id).map(|gone| {
            let gone = GoneMember::new(gone, now);
            let ago_nanos = gone.ago_ms.saturating_mul(1_000_000);
            let mut seen = SeenEvent::default();
            seen.at_nanos = now.wall.as_nanos().saturating_sub(ago_nanos);
            seen.event = if gone.cause.is_some() { "died" } else { "left" }.into();
            seen.about = Some(gone.id);
            seen.detail = death(&gone);
            (gone.observers.first().copied().map(NodeId::new), seen)
        }));
    }
    seen
}

pub(crate) async fn ping(session: &Session, who: &Who, count: u32) -> Result<(), Failure> {
    let member = who.live(session)?;
    let id = member.id;
    let title = session.title(&member);
    let names = session.names();
    // The first question opens the connection, and is not measured.
    let _ = session.ask(id, &Describe).await;
    for number in (0..count).take_while(|_| !output::is_closed()) {
        if number > 0 {
            session.guest.sleep(PING_EVERY).await;
        }
        let begun = session.guest.now().mono;
        let answer = session.ask(id, &Describe).await;
        let round_trip = session.guest.now().mono.since(begun);
        // A node without the extension replies with an error, which measures a round trip too.
        if let Err(status) = answer
            && status.code != Code::UnknownService
        {
            return Err(Failure::of(&title, &status));
        }
        if session.json {
            let line = json!({
                "id": id.get(), "addr": member.addr.to_string(),
                "round_trip_us": round_trip.as_micros(),
            });
            output::json(&names.annotate(line, &["id"]))?;
        } else {
            output::line(&format!("node {title} at {}: {round_trip:.2?}", member.addr))?;
        }
    }
    Ok(())
}

pub(crate) async fn stats(session: &Session, who: &Who) -> Result<(), Failure> {
    let member = who.live(session)?;
    let counts = session.ask(member.id, &Count).await;
    let counts = counts.map_err(|status| Failure::of(&session.title(&member), &status))?;
    if session.json {
        return output::json(&counts_json(&counts, &session.names()));
    }
    let mut totals = Table::new(&["COUNT", "METRIC", "MEANING"]);
    for (name, count) in counts.totals.iter().filter(|(_, count)| *count > 0) {
        let metric = Metric::ALL.iter().find(|metric| metric.name == name);
        let help = metric.map_or("", |metric| metric.help);
        totals.row([count.to_string(), name.clone(), help.into()]);
    }
    totals.print()?;
    output::line("")?;
    let mut methods = Table::new(&[
        "SIDE", "SERVICE", "METHOD", "CALLS", "OPEN", "ONE-WAY", "P50", "P99", "FAILURES",
    ]);
    let used = counts.methods.iter().filter(|method| method.calls + method.one_ways > 0);
    used.for_each(|method| methods.row(method_row(method)));
    methods.print()
}

fn method_row(method: &MethodCounts) -> [String; 9] {
    let errors = method.errors.iter().map(|(code, count)| format!("{code} {count}"));
    let quantile = |share| {
        quantile(&method.latency, share).map_or_else(String::new, |time| format!("{time:.2?}"))
    };
    [
        if method.is_inbound { "handles" } else { "calls" }.into(),
        method.service.clone(),
        method.method.clone(),
        method.calls.to_string(),
        method.in_flight.to_string(),
        method.one_ways.to_string(),
        quantile(0.5),
        quantile(0.99),
        errors.collect::<Vec<_>>().join(", "),
    ]
}

pub(crate) async fn evict(session: &Session, who: &Who, force: bool) -> Result<(), Failure> {
    let member = who.any(session).await?;
    let survey = Survey::take_briefly(session).await;
    if !force {
        keep_majorities(&survey, &member, Part::lose)?;
    }

    let warnings = losses(&survey, &member, Part::lose);
    let view = session.guest.members();
    let silent = survey.silent();
    let mut recipients =
        Vec::from_iter(view.members().iter().filter(|other| other.id != member.id));
    recipients.sort_by_key(|recipient| silent.contains(&recipient.id.get()));
    let mut failure =
        Failure::Refused(format!("there is no other member to put node {member} out"));
    for other in recipients {
        match session.ask(other.id, &Evict { id: member.id.get() }).await {
            Ok(()) => {
                warnings.iter().for_each(|warning| output::warn(warning));
                return is_gone(session, &member, session.timeout, ["was", "evicted"]).await;
            }
            Err(status) => failure = Failure::of(&session.title(other), &status),
        }
        session.release(other.id);
    }
    // A wrong name is the more likely cause.
    who.live(session).and(Err(failure))
}

pub(crate) async fn leave(session: &Session, who: &Who, force: bool) -> Result<(), Failure> {
    let member = who.live(session)?;
    let member = Found::new(&session.names(), member.id, member.name());
    let survey = Survey::take_briefly(session).await;
    if !force {
        keep_majorities(&survey, &member, Part::leave)?;
    }

    let warnings = losses(&survey, &member, Part::leave);
    let asked = session.ask(member.id, &Leave).await;
    // A member that has not answered may still leave.
    if !asked.as_ref().is_err_and(is_answer) {
        warnings.iter().for_each(|warning| output::warn(warning));
    }
    asked.map_err(|status| Failure::of(&member.to_string(), &status))?;
    is_gone(session, &member, LEAVE_TIMEOUT, ["has", "left"]).await
}

/// Fails if a part needs `member` for its majority.
fn keep_majorities(
    survey: &Survey,
    member: &Found,
    depart: fn(&mut Part, u64),
) -> Result<(), Failure> {
    match objection(survey, member, depart) {
        Some(why) => Err(Failure::Refused(format!("{why}; add `--force` to remove it anyway"))),
        None => Ok(()),
    }
}

/// Waits until the member is no longer live, and prints the result.
async fn is_gone(
    session: &Session,
    member: &Found,
    timeout: Duration,
    [verb, how]: [&str; 2],
) -> Result<(), Failure> {
    let gone = session.guest.wait_for(|view| view.get(member.id).is_none(), timeout).await;
    gone.map_err(|_| Failure::Refused(format!("node {member} is still there after {timeout:?}")))?;
    if !session.json {
        return output::line(&format!("node {member} {verb} {how}"));
    }
    let line = json!({ "id": member.id.get(), "name": member.name, "event": how });
    output::json(&Names::default().annotate(line, &["id"]))
}

pub(crate) async fn call(
    session: &Session,
    who: &Who,
    (service, method): (String, String),
    body: String,
) -> Result<(), Failure> {
    let member = who.live(session)?;
    let id = member.id;
    let title = session.title(&member);
    let mut body = body.into_bytes();
    if body == b"-" {
        body.clear();
        io::stdin().lock().read_to_end(&mut body).map_err(Failure::System)?;
    }
    // Call statistics need `'static` names. The leak is harmless, as this process calls once.
    let names: (&'static str, &'static str) = (service.leak(), method.leak());
    let reply = session.guest.call_raw(id, names, body, session.timeout).await;
    let reply = reply.map_err(|status| match status.code {
        Code::SchemaMismatch => Failure::Refused(format!(
            "node {title}: the request and the reply of this method are typed, and not raw bytes"
        )),
        _ => Failure::Refused(format!("node {title}: {status}")),
    })?;
    output::bytes(&reply)?;
    if io::stdout().is_terminal() { output::line("") } else { Ok(()) }
}

fn counts_json(counts: &Counts, names: &Names) -> Value {
    let connections =
        counts.connections.iter().map(|connection| names.annotate(json!(connection), &["peer"]));
    let totals = counts.totals.iter().map(|(name, count)| (name.clone(), json!(count)));
    json!({
        "totals": totals.collect::<serde_json::Map<_, _>>(),
        "methods": counts.methods,
        "connections": connections.collect::<Value>(),
    })
}
