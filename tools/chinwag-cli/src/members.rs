//! `members`: lists current and former members.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag_admin::Describe;
use chinwag_admin::wire::GoneMember;
use chinwag_tokio::protocol::membership::{DATA_CENTER_KEY, NAME_KEY};
use chinwag_tokio::protocol::seal::KEY_ID_KEY;
use chinwag_tokio::{Member, NodeId, Status};
use clap::ValueEnum;
use serde_json::{Value, json};

use crate::gone::{Gone, death};
use crate::names::{LISTED_MAX, Names, order};
use crate::output::{self, Table, age, entry, quoted};
use crate::session::{Answered, Failure, Session, reason};

/// The number of dead members, and of those that left, that the table has without `--state`.
const GONE_SHOWN_MAX: usize = 5;

/// A choice of `--state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum State {
    /// Alive or suspect
    Live,
    Alive,
    Suspect,
    Dead,
    Left,
    All,
}

impl State {
    /// Returns whether it covers the state with this name.
    fn covers(self, state: &str) -> bool {
        match self {
            Self::Live => matches!(state, "alive" | "suspect"),
            Self::Alive => state == "alive",
            Self::Suspect => state == "suspect",
            Self::Dead => state == "dead",
            Self::Left => state == "left",
            Self::All => true,
        }
    }
}

/// The details that a live member reports about itself.
struct Details {
    version: String,
    /// How far its clock is ahead of this host's, in microseconds.
    ahead_micros: Option<i64>,
}

pub(crate) async fn list(session: &Session, states: &[State]) -> Result<(), Failure> {
    let gone = Gone::new(session);
    let mut live = session.visit(|_| true, |id| details(session, &gone, id)).await;
    let mut gone = gone.into_list();
    let names = session.names().with_gone(&gone);
    let is_shown =
        |state: &str| states.is_empty() || states.iter().any(|wanted| wanted.covers(state));
    live.retain(|answered| is_shown(&answered.member.state.to_string()));
    gone.retain(|gone| is_shown(&gone.state));
    if session.json {
        let mut lines = live.iter().map(member_json).chain(gone.iter().map(gone_json));
        return lines
            .try_for_each(|line| output::json(&names.annotate(line, &["id", "observers"])));
    }
    let mut table = Table::new(&[
        "ID", "NAME", "STATE", "UPTIME", "ADDRESS", "DC", "CHINWAG", "KEY", "CLOCK", "DETAIL",
    ]);
    let now_nanos = session.guest.now().wall.as_nanos();
    live.sort_by_cached_key(|answered| order(answered.member.id, answered.member.name()));
    live.iter().for_each(|answered| table.row(member_row(answered, &names, now_nanos)));
    let mut by_state = BTreeMap::<&str, Vec<_>>::new();
    gone.iter().for_each(|gone| by_state.entry(&gone.state).or_default().push(gone));
    let shown_max = if states.is_empty() { GONE_SHOWN_MAX } else { usize::MAX };
    for gone in by_state.values().flat_map(|gone| gone.iter().take(shown_max)) {
        table.row(gone_row(gone, &names));
    }
    table.print()?;
    for (state, gone) in by_state.iter().filter(|(_, gone)| gone.len() > shown_max) {
        let more = gone.len() - shown_max;
        let verb = if *state == "dead" { "died" } else { state };
        output::line(&format!("{more} more {verb} earlier: `--state {state}` lists them all"))?;
    }
    silent(session, &live)
}

/// Asks one member two questions, and stops at the first failure, so that a member which hangs
/// costs one timeout. The first question opens the connection, and the second measures the clock.
async fn details(session: &Session, gone: &Gone<'_>, id: NodeId) -> Result<Details, Status> {
    gone.ask(id).await?;
    let asked = session.guest.now();
    let description = session.ask(id, &Describe).await?;
    // Assume that the request took half of the round trip.
    let here = asked.wall + session.guest.now().mono.since(asked.mono) / 2;
    let ahead_nanos = i128::from(description.clock_nanos) - i128::from(here.as_nanos());
    Ok(Details {
        version: description.version,
        ahead_micros: (ahead_nanos / 1_000).try_into().ok(),
    })
}

/// Prints why some members have not answered. In text, many members with one reason share a line.
pub(crate) fn silent<R>(session: &Session, answers: &[Answered<R>]) -> Result<(), Failure> {
    let names = session.names();
    let mut by_reason = BTreeMap::<String, Vec<&Member>>::new();
    for Answered { member, result, .. } in answers {
        if let Err(status) = result {
            by_reason.entry(reason(status)).or_default().push(member);
        }
    }
    for (reason, members) in by_reason {
        if session.json {
            for member in members {
                let line = json!({ "id": member.id.get(), "error": reason });
                output::json(&names.annotate(line, &["id"]))?;
            }
        } else if members.len() > LISTED_MAX {
            let ids: Vec<_> = members.iter().map(|member| member.id).collect();
            output::line(&format!("each of {}: {reason}", names.list(&ids)))?;
        } else {
            for member in members {
                output::line(&format!("node {}: {reason}", names.title_of(member)))?;
            }
        }
    }
    Ok(())
}

fn member_row(answered: &Answered<Details>, names: &Names, now_nanos: u64) -> [String; 10] {
    let member = &answered.member;
    let details = answered.result.as_ref().ok();
    let metadata = member.metadata.iter();
    let others = metadata.filter(|(key, _)| ![DATA_CENTER_KEY, NAME_KEY, KEY_ID_KEY].contains(key));
    let others: Vec<String> = others.map(entry).collect();
    let run_nanos = now_nanos.saturating_sub(member.epoch.get().saturating_mul(1_000_000));
    [
        names.id_word(member.id),
        names.name_word(member.id, member.name()),
        member.state.to_string(),
        age(Duration::from_nanos(run_nanos)),
        member.addr.to_string(),
        quoted(member.data_center(), &[]),
        details.map_or_else(String::new, |details| details.version.clone()),
        member.metadata.get(KEY_ID_KEY).unwrap_or("none").into(),
        details.and_then(|details| details.ahead_micros).map_or_else(String::new, |ahead| {
            // Adding zero turns -0.0 into 0.0.
            format!("{:+.1}ms", (ahead as f64 / 100.0).round() / 10.0 + 0.0)
        }),
        others.join(" "),
    ]
}

fn gone_row(gone: &GoneMember, names: &Names) -> [String; 10] {
    let unknown = String::new;
    [
        names.id_word(gone.id),
        names.name_word(gone.id, &gone.name),
        gone.state.clone(),
        format!("{} ago", age(Duration::from_millis(gone.ago_ms))),
        gone.addr.clone(),
        quoted(&gone.data_center, &[]),
        unknown(),
        unknown(),
        unknown(),
        names.name_observers(&death(gone)),
    ]
}

fn member_json(answered: &Answered<Details>) -> Value {
    let mut line = fields(&answered.member);
    match &answered.result {
        Ok(details) => {
            line["version"] = json!(details.version);
            line["clock_ahead_us"] = json!(details.ahead_micros);
        }
        Err(status) => line["error"] = json!(reason(status)),
    }
    line
}

fn gone_json(gone: &GoneMember) -> Value {
    let GoneMember { id, name, addr, data_center, state, ago_ms, cause, observers, .. } = gone;
    json!({
        "id": id, "name": name, "state": state, "addr": addr, "data_center": data_center,
        "ago_ms": ago_ms, "cause": cause, "observers": observers,
    })
}

/// Returns the JSON fields of a member from the guest's view.
pub(crate) fn fields(member: &Member) -> Value {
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
