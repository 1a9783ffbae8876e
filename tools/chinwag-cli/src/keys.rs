//! `keys`: rotates the secret on all members of a running cluster.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;
use std::time::Duration;

use chinwag_admin::wire::{InstallKey, Keys, ListKeys, RemoveKey, UseKey};
use chinwag_tokio::cluster::Cause;
use chinwag_tokio::protocol::seal::KEY_ID_KEY;
use chinwag_tokio::security::KeyId;
use chinwag_tokio::{Member, NodeId, Secret};
use serde_json::json;

use crate::connect::read_secret;
use crate::gone;
use crate::members::silent;
use crate::output::{self, Table};
use crate::session::{Answered, Failure, Session, any_answered, reason};

/// How often a member that did not remove a key is asked again.
const REMOVE_EVERY: Duration = Duration::from_millis(200);

/// A reminder for the operator. Guests are not in any view, so no command reaches them.
const GUESTS: &str = "running guests need the new secret from their operator";

/// The members that use, accept and lack one key.
#[derive(Debug, Default, PartialEq, Eq)]
struct KeyAdoption {
    used_by: Vec<NodeId>,
    /// The members that accept the key, including those that use it.
    accepted_by: Vec<NodeId>,
    /// The members that answered and do not have the key.
    lacked_by: Vec<NodeId>,
}

pub(crate) fn generate(file: &Path, is_json: bool) -> Result<(), Failure> {
    let written = Secret::generate().and_then(|secret| secret.write_new(file));
    written.map_err(|error| Failure::Refused(error.to_string()))?;
    match is_json {
        true => output::json(&json!({ "file": file.to_string_lossy() })),
        false => output::line(&format!("a new secret is in {}", file.display())),
    }
}

pub(crate) async fn list(session: &Session) -> Result<(), Failure> {
    let answers = any_answered(session, session.ask_all(&ListKeys).await)?;
    let adoptions = adoptions(&answers);
    let names = session.names();
    let mut table = Table::new(&["KEY", "USED BY", "ACCEPTED BY", "LACKED BY"]);
    for (key, KeyAdoption { used_by, accepted_by, lacked_by }) in &adoptions {
        if session.json {
            let [used_by, accepted_by, lacked_by] = [used_by, accepted_by, lacked_by]
                .map(|ids| ids.iter().map(|id| id.get()).collect::<Vec<_>>());
            let line = json!({
                "key": key.to_string(),
                "used_by": used_by, "accepted_by": accepted_by, "lacked_by": lacked_by,
            });
            output::json(&names.annotate(line, &["used_by", "accepted_by", "lacked_by"]))?;
        } else {
            let some = |ids: &[NodeId]| match ids.len() == answers.len() {
                true => "all".into(),
                false => names.join(ids, ","),
            };
            table.row([key.to_string(), some(used_by), some(accepted_by), some(lacked_by)]);
        }
    }
    table.print()?;
    silent(session, &answers)?;
    match failed(&answers)[..] {
        [] => Ok(()),
        ref ids => {
            Err(Failure::Refused(format!("the keys of {} are unknown", session.names().list(ids))))
        }
    }
}

fn adoptions(answers: &[Answered<Keys>]) -> BTreeMap<KeyId, KeyAdoption> {
    let describe = || {
        let answers = answers.iter();
        answers.filter_map(|answer| Some((answer.member.id, answer.result.as_ref().ok()?)))
    };
    let mut adoptions: BTreeMap<KeyId, KeyAdoption> = BTreeMap::new();
    for key in describe().flat_map(|(_, keys)| &keys.accepted) {
        adoptions.entry(KeyId::new(*key)).or_default();
    }
    for (key, adoption) in &mut adoptions {
        for (id, keys) in describe() {
            if keys.in_use == key.get() {
                adoption.used_by.push(id);
            }
            match keys.accepted.contains(&key.get()) {
                true => adoption.accepted_by.push(id),
                false => adoption.lacked_by.push(id),
            }
        }
    }
    adoptions
}

pub(crate) async fn install(session: &Session, file: &Path) -> Result<(), Failure> {
    let Some(security) = session.guest.security() else {
        let why = "a secret is only sent encrypted: give the present one with `--secret`";
        return Err(Failure::Refused(why.into()));
    };
    // Install the key locally first, so that a bad file fails before any member changes.
    let secret = read_secret(file)?;
    let key = security.install(&secret).map_err(|error| Failure::Refused(error.to_string()))?;

    let answers = session.ask_all(&InstallKey { secret: digits(&secret) }).await;
    report(session, answers, key, ["installed", "on"], None)
}

/// Returns the secret as a file has it. The file is not read again, because it may be a pipe.
fn digits(secret: &Secret) -> String {
    let nibbles = secret.bytes().iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    nibbles.filter_map(|nibble| char::from_digit(nibble.into(), 16)).collect()
}

pub(crate) async fn switch(session: &Session, key: KeyId) -> Result<(), Failure> {
    let listed = any_answered(session, session.ask_all(&ListKeys).await)?;
    let mut lacking = Vec::new();
    let mut unknown = Vec::new();
    let mut answers = Vec::new();
    for Answered { member, took, result } in listed {
        match result {
            Ok(keys) if keys.accepted.contains(&key.get()) => {}
            Ok(_) => lacking.push(member.id),
            Err(_) if announces(&member, key) => {
                answers.push(Answered { member, took, result: Ok(()) });
            }
            Err(status) => {
                unknown.push(format!("node {}: {}", session.title(&member), reason(&status)));
            }
        }
    }
    let mut why = Vec::new();
    if !lacking.is_empty() {
        why.push(format!(
            "key {key} is not accepted by {}, so install it there first",
            session.names().list(&lacking)
        ));
    }
    if !unknown.is_empty() {
        why.push(format!("it is unknown whether all accept key {key}: {}", unknown.join("; ")));
    }
    if !why.is_empty() {
        return Err(Failure::Refused(why.join("; ")));
    }
    let is_asked = |id| answers.iter().all(|done: &Answered<()>| done.member.id != id);
    let command = UseKey { key: key.get() };
    let asked = session.visit(is_asked, |id| session.ask(id, &command)).await;
    answers.extend(asked);
    let note = format!("{GUESTS} before the old key is removed");
    report(session, answers, key, ["used", "by"], Some(&note))
}

/// Whether the member's metadata says that it uses `key`.
fn announces(member: &Member, key: KeyId) -> bool {
    member.metadata.get(KEY_ID_KEY).is_some_and(|announced| announced.parse() == Ok(key))
}

pub(crate) async fn remove(
    session: &Session,
    key: KeyId,
    ignores_dead: bool,
) -> Result<(), Failure> {
    if let Some(own) = session.guest.security().filter(|own| own.key_in_use() == key) {
        let other = own.keys().into_iter().find(|other| *other != key);
        if other.is_none_or(|other| own.use_key(other).is_err()) {
            return Err(Failure::Refused(format!(
                "key {key} is that of the secret given with `--secret`: give the new secret"
            )));
        }
    }
    let listed = any_answered(session, session.ask_all(&ListKeys).await)?;
    let KeyAdoption { mut used_by, accepted_by, .. } =
        adoptions(&listed).remove(&key).unwrap_or_default();
    let unasked = listed
        .iter()
        .filter(|answered| answered.result.is_err() && announces(&answered.member, key));
    used_by.extend(unasked.map(|answered| answered.member.id));
    if !used_by.is_empty() {
        return Err(Failure::Refused(format!(
            "key {key} is still used by {}",
            session.names().list(&used_by)
        )));
    }
    let answers = remove_from(session, key, accepted_by).await;
    let is_accepted = !answers.is_empty();
    if is_accepted {
        report(session, answers, key, ["removed", "from"], None)?;
        // Scripts read the one line above, and take anything on stderr for a failure.
        if io::stderr().is_terminal() {
            let _ = writeln!(io::stderr(), "{GUESTS}");
        }
    }
    silent(session, &listed)?;
    let unknown = failed(&listed);
    let mut why = Vec::new();
    if !unknown.is_empty() {
        why.push(format!("no answer came from {}", session.names().list(&unknown)));
    }
    if !ignores_dead && let Some(dead) = maybe_running(session, &listed).await? {
        why.push(format!("{dead} died, but may be paused or cut off (see `--ignore-dead`)"));
    }
    if !why.is_empty() {
        return Err(Failure::Refused(format!(
            "it is unknown whether key {key} is still accepted: {}; repeat the command later",
            why.join("; ")
        )));
    }
    match (is_accepted, ignores_dead) {
        (true, _) => Ok(()),
        // The option is given to repeat a command that has removed the key already.
        (false, true) => report(session, Vec::new(), key, ["removed", "from"], None),
        (false, false) => Err(Failure::Refused(format!("no member accepts key {key}"))),
    }
}

/// Asks these members to remove `key`, until all have or the timeout passes.
async fn remove_from(session: &Session, key: KeyId, mut asked: Vec<NodeId>) -> Vec<Answered<()>> {
    let until = session.guest.now().mono + session.timeout;
    let command = RemoveKey { key: key.get() };
    let mut answers = BTreeMap::new();
    while !asked.is_empty() {
        // A member that has gone meanwhile is skipped, and its last error is kept.
        let round = session.visit(|id| asked.contains(&id), |id| session.ask(id, &command)).await;
        asked = failed(&round);
        answers.extend(round.into_iter().map(|answer| (answer.member.id, answer)));
        if asked.is_empty() || session.guest.now().mono >= until {
            break;
        }
        // A member refuses until gossip has told it that all others use another key.
        session.guest.sleep(REMOVE_EVERY).await;
    }
    answers.into_values().collect()
}

/// Lists the members that anybody has declared dead without proof that their process has ended.
/// They come back with the keys that they have.
async fn maybe_running(
    session: &Session,
    listed: &[Answered<Keys>],
) -> Result<Option<String>, Failure> {
    let silent = failed(listed);
    let (gone, answers) = gone::ask(session, |id| !silent.contains(&id)).await;
    for Answered { member, result, .. } in answers {
        result.map_err(|status| Failure::of(&session.title(&member), &status))?;
    }
    let ended = [Cause::Refused, Cause::Superseded, Cause::Evicted].map(Cause::name);
    let dead = gone
        .iter()
        .filter(|member| member.cause.as_deref().is_some_and(|cause| !ended.contains(&cause)));
    let dead: Vec<u64> = dead.map(|member| member.id).collect();
    Ok((!dead.is_empty()).then(|| session.names().with_gone(&gone).list(&dead)))
}

/// Prints the members that succeeded, the `note`, and the errors of the others.
fn report(
    session: &Session,
    answers: Vec<Answered<()>>,
    key: KeyId,
    [done, at]: [&str; 2],
    note: Option<&str>,
) -> Result<(), Failure> {
    let mut answers = any_answered(session, answers)?;
    answers.sort_by_key(|answer| answer.member.id);
    let members = answers.iter().filter(|answer| answer.result.is_ok());
    let members: Vec<NodeId> = members.map(|answer| answer.member.id).collect();
    if session.json {
        let members: Vec<u64> = members.iter().map(|id| id.get()).collect();
        let mut line = json!({ "key": key.to_string(), "event": done, "members": members });
        if let Some(note) = note {
            line["note"] = note.into();
        }
        output::json(&session.names().annotate(line, &["members"]))?;
    } else {
        let members = if members.is_empty() {
            "no further member".into()
        } else {
            session.names().list(&members)
        };
        output::line(&format!("key {key} is {done} {at} {members}"))?;
        note.map_or(Ok(()), output::line)?;
    }
    silent(session, &answers)?;
    match failed(&answers)[..] {
        [] => Ok(()),
        ref ids => Err(Failure::Refused(format!(
            "{} of {} members did not do it ({}): repeat the command before the next step",
            ids.len(),
            answers.len(),
            session.names().list(ids)
        ))),
    }
}

/// Returns the members whose request failed.
fn failed<R>(answers: &[Answered<R>]) -> Vec<NodeId> {
    answers.iter().filter(|answer| answer.result.is_err()).map(|answer| answer.member.id).collect()
}
