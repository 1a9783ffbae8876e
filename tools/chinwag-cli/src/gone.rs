//! [`Gone`]: the members that died or left, as all members together remember them. One node's list
//! is not enough, because a node may not know of a death from before its start.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use chinwag_admin::wire::{GoneMember, ListGone};
use chinwag_tokio::{NodeId, Status};

use crate::session::{Answered, Session};

/// The latest end of each member that anybody has reported.
pub(crate) struct Gone<'a> {
    session: &'a Session,
    by_id: Mutex<BTreeMap<u64, GoneMember>>,
}

impl<'a> Gone<'a> {
    /// Begins with the guest's own view, which needs no `Admin`.
    pub(crate) fn new(session: &'a Session) -> Self {
        let gone = Self { session, by_id: Mutex::default() };
        let now = session.guest.now();
        gone.add(session.guest.members().gone().iter().map(|gone| GoneMember::new(gone, now)));
        gone
    }

    /// Adds what the member `id` remembers.
    pub(crate) async fn ask(&self, id: NodeId) -> Result<(), Status> {
        self.session.ask(id, &ListGone).await.map(|gone| self.add(gone))
    }

    /// Returns those that have not come back, the latest first.
    pub(crate) fn into_list(self) -> Vec<GoneMember> {
        let view = self.session.guest.members();
        let all = self.by_id.into_inner().unwrap_or_else(PoisonError::into_inner).into_values();
        let mut list: Vec<_> = all.filter(|gone| view.get(gone.id.into()).is_none()).collect();
        list.sort_by_key(|gone| gone.ago_ms);
        list
    }

    fn add(&self, list: impl IntoIterator<Item = GoneMember>) {
        let mut by_id = self.by_id.lock().unwrap_or_else(PoisonError::into_inner);
        for gone in list {
            if by_id.get(&gone.id).is_none_or(|known| gone.ago_ms < known.ago_ms) {
                by_id.insert(gone.id, gone);
            }
        }
    }
}

/// Asks the members that satisfy `is_asked`. Returns the merged list, and who has answered.
pub(crate) async fn ask(
    session: &Session,
    is_asked: impl Fn(NodeId) -> bool,
) -> (Vec<GoneMember>, Vec<Answered<()>>) {
    let gone = Gone::new(session);
    let answers = session.visit(is_asked, |id| gone.ask(id)).await;
    (gone.into_list(), answers)
}

/// Returns why a member is dead, and the ids of those that saw it; empty if it left.
pub(crate) fn death(gone: &GoneMember) -> String {
    let Some(cause) = &gone.cause else { return String::new() };
    let observers: Vec<String> = gone.observers.iter().map(ToString::to_string).collect();
    match observers.split_last() {
        None => cause.clone(),
        Some((only, [])) => format!("{cause}, seen by {only}"),
        Some((last, others)) => format!("{cause}, seen by {} and {last}", others.join(", ")),
    }
}
