//! `watch`: the members, and then each change.

use chinwag_tokio::{Member, NodeId};
use serde_json::{Value, json};

use crate::members::fields;
use crate::names::{Names, title_of};
use crate::output::{self, moment};
use crate::session::{Failure, Session};

pub(crate) async fn run(session: &Session) -> Result<(), Failure> {
    let mut events = session.guest.watch();
    let names = Names::of(events.members());
    for member in events.members().members() {
        print_change(session, &names, "present", member)?;
    }
    while let Some(event) = events.next().await {
        if let Some(member) = event.member() {
            print_change(session, &session.names(), event.name(), member)?;
        }
    }
    Ok(())
}

fn print_change(
    session: &Session,
    names: &Names,
    event: &str,
    member: &Member,
) -> Result<(), Failure> {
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
        return output::json(&names.annotate(line, &["id", "observers"]));
    }
    let place = match member.data_center() {
        "" => String::new(),
        name => format!(" in {name}"),
    };
    let why = death.map_or_else(String::new, |death| names.name_observers(&format!(": {death}")));
    let title = title_of(member);
    let addr = member.addr;
    output::line(&format!("{at}  {event:9}  node {title} at {addr}{place}{why}"))
}
