//! [`Who`]: a member as the command line gives it.

use std::fmt;
use std::str::FromStr;

use chinwag_tokio::{Member, NodeId};

use crate::gone;
use crate::names::{order, title};
use crate::session::{Failure, Session};

/// The name or the id of a member. A number is an id, unless it is only known as a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Who(String);

/// A member that was found, live or not.
pub(crate) struct Found {
    pub(crate) id: NodeId,
    /// Its name; empty if it has none or the name is unknown.
    pub(crate) name: String,
}

impl Who {
    /// Parses an entry of a list, which may have spaces after its commas.
    pub(crate) fn listed(entry: &str) -> Result<Self, &'static str> {
        entry.trim().parse()
    }

    /// Returns the live member.
    pub(crate) fn live(&self, session: &Session) -> Result<Member, Failure> {
        let view = session.guest.members();
        let found = self.among(view.members().iter().map(|member| (member.id, member.name())))?;
        found.and_then(|found| view.get(found.id).cloned()).ok_or_else(|| {
            let mut others: Vec<_> = view.members().iter().collect();
            others.sort_by_cached_key(|member| {
                (!member.name().contains(&self.0), order(member.id, member.name()))
            });
            let others: Vec<_> = others.iter().map(|member| member.id).collect();
            let kind = if self.id().is_some() { "id" } else { "name" };
            let others = session.names().list(&others);
            Failure::Refused(format!("no live member has the {kind} {self}; there are: {others}"))
        })
    }

    /// Returns the member, which may be gone. A name that nobody remembers stands for the id that
    /// is made from it.
    pub(crate) async fn any(&self, session: &Session) -> Result<Found, Failure> {
        let view = session.guest.members();
        let live = view.members().iter().map(|member| (member.id, member.name()));
        let gone = view.gone().iter().map(|gone| (gone.member.id, gone.member.name()));
        if let Some(id) = self.id() {
            let found = self.among(live.chain(gone))?;
            return Ok(found.unwrap_or(Found { id, name: String::new() }));
        }
        if let Some(found) = self.among(live)? {
            return Ok(found);
        }
        if let Some(found) = self.among(gone)? {
            return Ok(found);
        }
        let (gone, _) = gone::ask(session, |_| true).await;
        let found = self.among(gone.iter().map(|gone| (gone.id.into(), gone.name.as_str())))?;
        Ok(found.unwrap_or_else(|| Found { id: NodeId::from_name(&self.0), name: self.0.clone() }))
    }

    fn id(&self) -> Option<NodeId> {
        self.0.parse::<u64>().ok().map(NodeId::new)
    }

    /// Returns the only one of `members` that fits, or fails if several do.
    fn among<'a>(
        &self,
        members: impl Iterator<Item = (NodeId, &'a str)>,
    ) -> Result<Option<Found>, Failure> {
        let mut named = Vec::new();
        for (id, name) in members {
            if Some(id) == self.id() {
                return Ok(Some(Found { id, name: name.to_owned() }));
            }
            named.extend((name == self.0).then_some(id));
        }
        if named.len() > 1 {
            let ids = named.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            let why = format!("several members have the name {self}; give one of their ids: {ids}");
            return Err(Failure::Refused(why));
        }
        Ok(named.pop().map(|id| Found { id, name: self.0.clone() }))
    }
}

impl FromStr for Who {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() { Err("give a name or an id") } else { Ok(Self(text.to_owned())) }
    }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&title(self.id, &self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_goes_before_a_name_and_a_shared_name_is_refused() {
        let members = [(1, "2"), (2, "7"), (3, "twin"), (4, "twin")];
        let find = |text: &str| {
            let found =
                Who(text.into()).among(members.iter().map(|(id, name)| ((*id).into(), *name)));
            found.map(|found| found.map(|found| found.id.get())).map_err(|why| why.to_string())
        };
        assert_eq!([find("2"), find("7"), find("9")], [Ok(Some(2)), Ok(Some(2)), Ok(None)]);
        assert!(find("twin").is_err_and(|why| why.ends_with("3, 4")));
    }
}
