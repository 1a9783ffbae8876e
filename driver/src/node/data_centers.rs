//! [`NameWarnings`]: warns of a member whose data centre is probably misnamed.
//!
//! Such a member counts as another data centre, so its neighbours do not choose it as a local one.

use chinwag_core::membership::{Member, Snapshot};

/// A way in which two members' names of data centres differ, although they probably should not.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mistake {
    /// The names differ only in case.
    Case,
    /// One of the members has no name.
    Missing,
}

/// The mistakes that this node has warned of, and that are still in its view.
#[derive(Default)]
pub(super) struct NameWarnings {
    reported: Vec<Mistake>,
}

impl NameWarnings {
    /// Compares each member of `view` with the local node, and logs each new kind of mistake.
    pub(super) fn handle_view(&mut self, view: &Snapshot) {
        let local = view.local();
        let own_name = local.data_center();
        let mut found = Vec::new();
        for member in view.members() {
            let Some(mistake) = Mistake::between(own_name, member.data_center()) else { continue };
            if found.contains(&mistake) {
                continue;
            }
            if !self.reported.contains(&mistake) {
                warn(local, member);
            }
            found.push(mistake);
        }
        self.reported = found;
    }
}

impl Mistake {
    fn between(one: &str, other: &str) -> Option<Self> {
        if one == other {
            None
        } else if one.is_empty() || other.is_empty() {
            Some(Self::Missing)
        } else if lowercase(one).eq(lowercase(other)) {
            Some(Self::Case)
        } else {
            None
        }
    }
}

fn lowercase(name: &str) -> impl Iterator<Item = char> {
    name.chars().flat_map(char::to_lowercase)
}

fn warn(local: &Member, member: &Member) {
    tracing::warn!(
        target: "chinwag::node",
        local = %local.id,
        "node {member} has {}, and this node {local} has {}: they count as different data centres, \
         also for `LocalQuorum`, so check `Builder::data_center` on both",
        describe(member),
        describe(local)
    );
}

fn describe(member: &Member) -> String {
    match member.data_center() {
        "" => "no data centre".to_owned(),
        name => format!("the data centre {name:?}"),
    }
}
