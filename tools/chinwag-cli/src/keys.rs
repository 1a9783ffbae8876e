//! `keys`: one secret after another, on every member while the cluster runs.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use chinwag_admin::{InstallKey, Keys, ListKeys, RemoveKey, UseKey};
use chinwag_tokio::{KeyId, NodeId, Secret};
use serde_json::json;

use crate::members::silent;
use crate::output::{self, Table};
use crate::session::{Answered, Failure, Session, any_answered, reason};

/// How often a member that did not remove a key is asked again.
const REMOVE_EVERY: Duration = Duration::from_millis(200);

/// What the members do with one key.
#[derive(Debug, Default, PartialEq, Eq)]
struct Standing {
    used_by: Vec<NodeId>,
    /// Those that use it included.
    accepted_by: Vec<NodeId>,
    /// Of the members that have answered.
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
    let answers = any_answered(session.ask_all(&ListKeys).await?)?;
    let standings = standings(&answers);
    let mut table = Table::new(&["KEY", "USED BY", "ACCEPTED BY", "LACKED BY"]);
    for (key, Standing { used_by, accepted_by, lacked_by }) in &standings {
        if session.json {
            let [used_by, accepted_by, lacked_by] = [used_by, accepted_by, lacked_by]
                .map(|ids| ids.iter().map(|id| id.get()).collect::<Vec<_>>());
            output::json(&json!({
                "key": key.to_string(),
                "used_by": used_by, "accepted_by": accepted_by, "lacked_by": lacked_by,
            }))?;
        } else {
            let some = |ids: &[NodeId]| match ids.len() == answers.len() {
                true => "all".into(),
                false => ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
            };
            table.row([key.to_string(), some(used_by), some(accepted_by), some(lacked_by)]);
        }
    }
    table.print()?;
    failures(session, &answers)
}

fn standings(answers: &[Answered<Keys>]) -> BTreeMap<KeyId, Standing> {
    let describe = || {
        let answers = answers.iter();
        answers.filter_map(|answer| Some((answer.member.id, answer.result.as_ref().ok()?)))
    };
    let mut standings: BTreeMap<KeyId, Standing> = BTreeMap::new();
    for key in describe().flat_map(|(_, keys)| &keys.accepted) {
        standings.entry(KeyId::new(*key)).or_default();
    }
    for (key, standing) in &mut standings {
        for (id, keys) in describe() {
            if keys.in_use == key.get() {
                standing.used_by.push(id);
            }
            match keys.accepted.contains(&key.get()) {
                true => standing.accepted_by.push(id),
                false => standing.lacked_by.push(id),
            }
        }
    }
    standings
}

pub(crate) async fn install(session: &Session, file: &Path) -> Result<(), Failure> {
    let Some(security) = session.guest.security() else {
        let why = "a secret is only sent encrypted: give the present one with `--secret`";
        return Err(Failure::Refused(why.into()));
    };
    // Read as nodes read it, so that what is wrong with the file is found before anything changes.
    let key = Secret::from_file(file).map_err(|error| error.to_string());
    let key = key.and_then(|secret| security.install(&secret).map_err(|error| error.to_string()));
    let key = key.map_err(Failure::Refused)?;
    let secret = fs::read_to_string(file).map_err(Failure::System)?;
    let answers = session.ask_all(&InstallKey { secret }).await?;
    report(session, answers, key, ["installed", "on"])
}

pub(crate) async fn switch(session: &Session, key: KeyId) -> Result<(), Failure> {
    let mut lacking = any_answered(session.ask_all(&ListKeys).await?)?;
    lacking
        .retain(|answer| !matches!(&answer.result, Ok(keys) if keys.accepted.contains(&key.get())));
    if !lacking.is_empty() {
        return Err(Failure::Refused(format!(
            "key {key} is not known to be accepted by {}, which would not hear the others: install \
             it there first",
            joined(lacking.iter().map(|answer| answer.member.id))
        )));
    }
    let answers = session.ask_all(&UseKey { key: key.get() }).await?;
    report(session, answers, key, ["used", "by"])
}

pub(crate) async fn remove(session: &Session, key: KeyId) -> Result<(), Failure> {
    if session.guest.security().is_some_and(|security| security.key_in_use() == key) {
        return Err(Failure::Refused(format!(
            "key {key} is that of the secret given with `--secret`: give the new secret"
        )));
    }
    let mut standings = standings(&any_answered(session.ask_all(&ListKeys).await?)?);
    let Some(Standing { used_by, accepted_by: mut asked, .. }) = standings.remove(&key) else {
        return Err(Failure::Refused(format!("no member accepts key {key}")));
    };
    if !used_by.is_empty() {
        let users = joined(used_by.into_iter());
        return Err(Failure::Refused(format!("key {key} is still used by {users}")));
    }
    let until = session.guest.now().mono + session.timeout;
    let (command, mut answers) = (RemoveKey { key: key.get() }, Vec::new());
    loop {
        answers.extend(session.ask_some(&command, |id| asked.contains(&id)).await?);
        let refused = |answer: &Answered<()>| answer.result.is_err();
        asked = answers.iter().filter(|it| refused(it)).map(|answer| answer.member.id).collect();
        if asked.is_empty() || session.guest.now().mono >= until {
            answers.sort_by_key(|answer| answer.member.id);
            return report(session, answers, key, ["removed", "from"]);
        }
        // A member refuses until gossip has told it that all others use another key.
        answers.retain(|answer| !refused(answer));
        session.guest.sleep(REMOVE_EVERY).await;
    }
}

/// Says which members did what they were asked, and why others did not.
fn report(
    session: &Session,
    answers: Vec<Answered<()>>,
    key: KeyId,
    [done, at]: [&str; 2],
) -> Result<(), Failure> {
    let answers = any_answered(answers)?;
    let members = answers.iter().filter(|answer| answer.result.is_ok());
    let members: Vec<NodeId> = members.map(|answer| answer.member.id).collect();
    if session.json {
        let members: Vec<u64> = members.iter().map(|id| id.get()).collect();
        output::json(&json!({ "key": key.to_string(), "event": done, "members": members }))?;
    } else {
        output::line(&format!("key {key} is {done} {at} {}", joined(members.iter().copied())))?;
    }
    failures(session, &answers)?;
    match answers.len() - members.len() {
        0 => Ok(()),
        failed => Err(Failure::Refused(format!(
            "{failed} of {} members did not do it: repeat the command before the next step",
            answers.len()
        ))),
    }
}

/// Says why some members have not done or answered what they were asked.
fn failures<R>(session: &Session, answers: &[Answered<R>]) -> Result<(), Failure> {
    if !session.json {
        return silent(answers.iter());
    }
    for Answered { member, result, .. } in answers {
        if let Err(status) = result {
            output::json(&json!({ "id": member.id.get(), "error": reason(status) }))?;
        }
    }
    Ok(())
}

fn joined(ids: impl Iterator<Item = NodeId>) -> String {
    ids.map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}
