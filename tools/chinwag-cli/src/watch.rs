//! `watch`: the members, and then each change.

use chinwag_tokio::{Event, Member, NodeId};
use serde_json::{Value, json};

use crate::contact::Contact;
use crate::members::fields;
use crate::names::Names;
use crate::output::{self, moment, quoted};
use crate::session::{Failure, Session};

/// News about the watch itself.
#[derive(Clone, Copy)]
enum Notice {
    ContactLost(&'static str),
    ContactRegained,
    EventsLost(u64),
}

pub(crate) async fn run(session: &Session) -> Result<(), Failure> {
    let mut events = session.guest.watch();
    let names = Names::of(events.members());
    for member in events.members().members() {
        print_change(session, &names, "present", member)?;
    }

    let mut contact = Contact::new(session);
    let mut is_in_contact = true;
    while !output::is_closed() {
        tokio::select! {
            biased;
            event = events.next() => {
                let ended = || Failure::Refused("the connection to the cluster has ended".into());
                let event = event.ok_or_else(ended)?;
                // An event proves contact, and must not appear before the line that says so.
                if !is_in_contact {
                    is_in_contact = true;
                    print_notice(session, Notice::ContactRegained)?;
                }
                print_event(session, &event)?;
            }
            notice = next_change(&mut contact, is_in_contact) => {
                is_in_contact = !is_in_contact;
                print_notice(session, notice)?;
            }
        }
    }
    Ok(())
}

async fn next_change(contact: &mut Contact<'_>, is_in_contact: bool) -> Notice {
    if is_in_contact {
        return Notice::ContactLost(contact.lost().await);
    }
    contact.regained().await;
    Notice::ContactRegained
}

fn print_event(session: &Session, event: &Event) -> Result<(), Failure> {
    match (event, event.member()) {
        (Event::Lost(count), _) => print_notice(session, Notice::EventsLost(*count)),
        (_, Some(member)) => print_change(session, &session.names(), event.name(), member),
        (_, None) => Ok(()),
    }
}

fn print_notice(session: &Session, notice: Notice) -> Result<(), Failure> {
    let at = moment(session.guest.now().wall.as_nanos());
    let (line, text) = match notice {
        Notice::ContactLost(reason) => (
            json!({ "at": at, "event": "contact_lost", "reason": reason }),
            format!("contact lost: {reason}, so changes go unseen"),
        ),
        Notice::ContactRegained => {
            (json!({ "at": at, "event": "contact_regained" }), "contact regained".into())
        }
        Notice::EventsLost(count) => (
            json!({ "at": at, "event": "events_lost", "count": count }),
            format!("events lost: {count}; `chinwag members` shows the present state"),
        ),
    };
    if session.json { output::json(&line) } else { output::line(&format!("{at}  {text}")) }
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
        name => format!(" in {}", quoted(name, &[])),
    };
    let why = death.map_or_else(String::new, |death| names.name_observers(&format!(": {death}")));
    let title = names.title_of(member);
    let addr = member.addr;
    output::line(&format!("{at}  {event:9}  node {title} at {addr}{place}{why}"))
}
