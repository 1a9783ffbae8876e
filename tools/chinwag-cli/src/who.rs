//! [`Who`]: a member as the command line gives it.

use std::fmt;
use std::str::FromStr;

use chinwag_tokio::cluster::Snapshot;
use chinwag_tokio::{Member, NodeId};

use crate::gone;
use crate::names::{Names, order};
use crate::session::{Failure, Session};

/// The start of a text that means only an id.
pub(crate) const ID_PREFIX: &str = "id:";
/// The start of a text that means only a name.
pub(crate) const NAME_PREFIX: &str = "name:";

/// The name or the id of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Who {
    Id(NodeId),
    Name(String),
    /// A number without a prefix, which may be an id or a name.
    Number(NodeId, String),
}

/// A member that was found, live or not.
pub(crate) struct Found {
    pub(crate) id: NodeId,
    /// Its name; empty if it has none or the name is unknown.
    pub(crate) name: String,
    title: String,
}

/// The id and the name of a member.
type Known<'a> = (NodeId, &'a str);

impl Who {
    /// Parses an entry of a list, which may have spaces after its commas.
    pub(crate) fn listed(entry: &str) -> Result<Self, &'static str> {
        entry.trim().parse()
    }

    /// Returns the live member.
    pub(crate) fn live(&self, session: &Session) -> Result<Member, Failure> {
        let view = session.guest.members();
        self.check_meaning(&view)?;
        let found = self.among(live_of(&view))?;
        found.and_then(|(id, _)| view.get(id).cloned()).ok_or_else(|| self.not_live(&view))
    }

    /// Returns the member, which may be gone. A name means a live member before one that is gone.
    /// A name that nobody remembers stands for the id that is made from it.
    pub(crate) async fn any(&self, session: &Session) -> Result<Found, Failure> {
        let view = session.guest.members();
        let names = Names::of(&view);
        let found = |(id, name): Known<'_>| Found::new(&names, id, name);
        self.check_meaning(&view)?;
        if let Some(member) = self.among(live_of(&view))? {
            return Ok(found(member));
        }
        if let Some(member) = self.among(gone_of(&view))? {
            return Ok(found(member));
        }

        match self {
            Self::Id(id) | Self::Number(id, _) => Ok(found((*id, ""))),
            Self::Name(name) => {
                let (gone, _) = gone::ask(session, |_| true).await;
                let gone = gone.iter().map(|gone| (gone.id.into(), gone.name.as_str()));
                Ok(found(self.among(gone)?.unwrap_or((NodeId::from_name(name), name))))
            }
        }
    }

    /// Fails if a number is the id of one member and the name of another. Those that are gone
    /// count, because the operator may mean the member that has just died.
    fn check_meaning(&self, view: &Snapshot) -> Result<(), Failure> {
        let Self::Number(number, digits) = self else { return Ok(()) };
        let all = || live_of(view).chain(gone_of(view));
        let is_id = all().any(|(id, _)| id == *number);
        let is_other_name = all().any(|(id, name)| id != *number && name == digits);
        if is_id && is_other_name {
            return Err(Failure::Refused(format!(
                "{digits} is the id of one member and the name of another: write \
                 `{ID_PREFIX}{number}` or `{NAME_PREFIX}{digits}`"
            )));
        }
        Ok(())
    }

    /// Returns the only one of `members` that fits, or fails if several do.
    fn among<'a>(
        &self,
        members: impl Iterator<Item = Known<'a>>,
    ) -> Result<Option<Known<'a>>, Failure> {
        let mut fitting = Vec::from_iter(members.filter(|member| self.fits(*member)));
        if fitting.len() > 1 {
            let ids = Vec::from_iter(fitting.iter().map(|(id, _)| format!("{ID_PREFIX}{id}")));
            let ids = ids.join(", ");
            let why = format!("several members have the name {self}; give one of: {ids}");
            return Err(Failure::Refused(why));
        }
        Ok(fitting.pop())
    }

    fn fits(&self, (id, name): Known<'_>) -> bool {
        match self {
            Self::Id(wanted) => id == *wanted,
            Self::Name(wanted) => name == wanted,
            Self::Number(number, digits) => id == *number || name == digits,
        }
    }

    /// Returns the error that lists the live members, those with a similar name first.
    fn not_live(&self, view: &Snapshot) -> Failure {
        let typed = self.to_string();
        let mut others = Vec::from_iter(live_of(view));
        others.sort_by_cached_key(|(id, name)| (!name.contains(&typed), order(*id, name)));
        let others = Names::of(view).list(&Vec::from_iter(others.iter().map(|(id, _)| *id)));

        let kind = if matches!(self, Self::Name(_)) { "name" } else { "id" };
        Failure::Refused(format!("no live member has the {kind} {typed}; there are: {others}"))
    }
}

fn live_of(view: &Snapshot) -> impl Iterator<Item = Known<'_>> {
    view.members().iter().map(|member| (member.id, member.name()))
}

fn gone_of(view: &Snapshot) -> impl Iterator<Item = Known<'_>> {
    view.gone().iter().map(|gone| (gone.member.id, gone.member.name()))
}

impl FromStr for Who {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some(digits) = text.strip_prefix(ID_PREFIX) {
            let id = digits.parse().map_err(|_| "give a number after `id:`")?;
            return Ok(Self::Id(NodeId::new(id)));
        }
        if let Ok(number) = text.parse() {
            return Ok(Self::Number(NodeId::new(number), text.to_owned()));
        }
        match text.strip_prefix(NAME_PREFIX).unwrap_or(text) {
            "" => Err("give a name or an id"),
            name => Ok(Self::Name(name.to_owned())),
        }
    }
}

/// Prints the id or the name, without a prefix.
impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(f, "{id}"),
            Self::Name(text) | Self::Number(_, text) => f.write_str(text),
        }
    }
}

impl Found {
    pub(crate) fn new(names: &Names, id: NodeId, name: &str) -> Self {
        Self { id, name: name.to_owned(), title: names.title(id, name) }
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.title)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_decides_and_a_shared_name_is_refused() {
        let members = [(1, "2"), (2, "7"), (3, "twin"), (4, "twin"), (5, "id:1")];
        let find = |text: &str| {
            let who: Who = text.parse()?;
            let found = who.among(members.iter().map(|(id, name)| (NodeId::new(*id), *name)));
            found.map(|found| found.map(|(id, _)| id.get())).map_err(|why| why.to_string())
        };
        for (text, id) in [("id:2", 2), ("name:2", 1), ("7", 2), ("id:1", 1), ("name:id:1", 5)] {
            assert_eq!(find(text), Ok(Some(id)), "{text}");
        }
        for text in ["9", "id:7", "name:1"] {
            assert_eq!(find(text), Ok(None), "{text}");
        }
        for text in ["2", "", "id:", "id:twin", "name:"] {
            assert!(find(text).is_err(), "{text}");
        }
        assert!(find("twin").is_err_and(|why| why.ends_with("id:3, id:4")));
    }
}
