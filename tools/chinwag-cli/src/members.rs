//! `members` and `watch`: who is in the cluster, and what changes.

use std::time::Duration;

use chinwag_admin::{Describe, Description, GoneMember, ListGone};
use chinwag_tokio::protocol::membership::{DATA_CENTER_KEY, NAME_KEY};
use chinwag_tokio::protocol::seal::KEY_ID_KEY;
use chinwag_tokio::{Member, NodeId};
use serde_json::{Value, json};

use crate::output::{self, Table, age, moment};
use crate::session::{Answered, Failure, Session, reason};

pub(crate) async fn list(session: &Session) -> Result<(), Failure> {
    // The first question opens connections, and so the second one measures clocks.
    session.ask_all(&Describe).await?;
    let now_nanos = session.guest.now().wall.as_nanos();
    let members = session.ask_all(&Describe).await?;
    let answers = members.iter().find(|answered| answered.result.is_ok());
    let gone = match answers {
        Some(answered) => session.ask(answered.member.id, &ListGone).await.unwrap_or_default(),
        None => session.gone(),
    };
    if session.json {
        let members = members.iter().map(|answered| member_json(answered, now_nanos));
        return members.chain(gone.iter().map(gone_json)).try_for_each(|line| output::json(&line));
    }
    let mut table = Table::new(&[
        "ID", "NAME", "STATE", "FOR", "ADDRESS", "DC", "CHINWAG", "KEY", "CLOCK", "DETAIL",
    ]);
    members.iter().for_each(|answered| table.row(member_row(answered, now_nanos)));
    gone.into_iter().for_each(|gone| table.row(gone_row(gone)));
    table.print()?;
    silent(members.iter())
}

/// Says why some members have not answered.
pub(crate) fn silent<'a, R: 'a>(
    members: impl Iterator<Item = &'a Answered<R>>,
) -> Result<(), Failure> {
    for Answered { member, result, .. } in members {
        if let Err(status) = result {
            output::line(&format!("node {}: {}", member.id, reason(status)))?;
        }
    }
    Ok(())
}

fn member_row(answered: &Answered<Description>, now_nanos: u64) -> [String; 10] {
    let Answered { member, result, .. } = answered;
    let metadata = member.metadata.iter();
    let others = metadata.filter(|(key, _)| ![DATA_CENTER_KEY, NAME_KEY, KEY_ID_KEY].contains(key));
    let others: Vec<String> = others.map(|(key, value)| format!("{key}={value}")).collect();
    let run_nanos = now_nanos.saturating_sub(member.epoch.get() * 1_000_000);
    [
        member.id.to_string(),
        member.name().into(),
        member.state.to_string(),
        age(Duration::from_nanos(run_nanos)),
        member.addr.to_string(),
        member.data_center().into(),
        result.as_ref().map_or_else(|_| String::new(), |it| it.version.clone()),
        member.metadata.get(KEY_ID_KEY).unwrap_or("none").into(),
        ahead_micros(answered, now_nanos).map_or_else(String::new, |ahead| {
            // Plus zero, because there is a negative one.
            format!("{:+.1}ms", (ahead as f64 / 100.0).round() / 10.0 + 0.0)
        }),
        others.join(" "),
    ]
}

/// How far the member's clock is ahead of this host's, in microseconds. Half of the round trip is
/// taken for the way there.
fn ahead_micros(answered: &Answered<Description>, asked_nanos: u64) -> Option<i64> {
    let there = answered.result.as_ref().ok()?.clock_nanos;
    let here = asked_nanos + u64::try_from(answered.took.as_nanos() / 2).ok()?;
    i64::try_from((i128::from(there) - i128::from(here)) / 1_000).ok()
}

/// Why a member is dead, and who saw it; empty if it left.
pub(crate) fn death(gone: &GoneMember) -> String {
    let Some(cause) = &gone.cause else { return String::new() };
    let observers: Vec<String> = gone.observers.iter().map(ToString::to_string).collect();
    match observers.split_last() {
        None => cause.clone(),
        Some((only, [])) => format!("{cause}, seen by {only}"),
        Some((last, others)) => format!("{cause}, seen by {} and {last}", others.join(", ")),
    }
}

fn gone_row(gone: GoneMember) -> [String; 10] {
    let death = death(&gone);
    let ago = age(Duration::from_millis(gone.ago_ms));
    let unknown = String::new;
    [
        gone.id.to_string(),
        gone.name,
        gone.state,
        ago,
        gone.addr,
        gone.data_center,
        unknown(),
        unknown(),
        unknown(),
        death,
    ]
}

fn member_json(answered: &Answered<Description>, now_nanos: u64) -> Value {
    let mut line = fields(&answered.member);
    match &answered.result {
        Ok(description) => {
            line["version"] = json!(description.version);
            line["clock_ahead_us"] = json!(ahead_micros(answered, now_nanos));
        }
        Err(status) => line["error"] = json!(reason(status)),
    }
    line
}

fn gone_json(gone: &GoneMember) -> Value {
    let GoneMember { id, name, addr, data_center, state, ago_ms, cause, observers } = gone;
    json!({
        "id": id, "name": name, "state": state, "addr": addr, "data_center": data_center,
        "ago_ms": ago_ms, "cause": cause, "observers": observers,
    })
}

/// What every line about a live member has.
fn fields(member: &Member) -> Value {
    let metadata = member.metadata.iter().map(|(key, value)| (key.to_owned(), value.into()));
    json!({
        "id": member.id.get(),
        "name": member.name(),
        "state": member.state.to_string(),
        "addr": member.addr.to_string(),
        "data_center": member.data_center(),
        "key": member.metadata.get(KEY_ID_KEY),
        "epoch": member.epoch.get(),
        "incarnation": member.incarnation.get(),
        "metadata": Value::Object(metadata.collect()),
    })
}

pub(crate) async fn watch(session: &Session) -> Result<(), Failure> {
    let mut events = session.guest.watch();
    for member in events.members().members() {
        print_change(session, "present", member)?;
    }
    while let Some(event) = events.next().await {
        if let Some(member) = event.member() {
            print_change(session, event.name(), member)?;
        }
    }
    Ok(())
}

fn print_change(session: &Session, event: &str, member: &Member) -> Result<(), Failure> {
    let at = moment(session.guest.now().wall.as_nanos());
    let death = member.death.as_deref();
    if session.json {
        let mut line = json!({ "at": at, "event": event });
        if let (Value::Object(line), Value::Object(fields)) = (&mut line, fields(member)) {
            line.extend(fields);
        }
        if let Some(death) = death {
            line["cause"] = json!(death.cause.to_string());
            line["observers"] = death.observers.iter().copied().map(NodeId::get).collect();
        }
        return output::json(&line);
    }
    let place = match member.data_center() {
        "" => String::new(),
        name => format!(" in {name}"),
    };
    let why = death.map_or_else(String::new, |death| format!(": {death}"));
    output::line(&format!("{at}  {event:9}  node {member} at {}{place}{why}", member.addr))
}
