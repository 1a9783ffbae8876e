//! [`LeaverView`]: the view of a node that has left and still finishes its work.

use alloc::vec::Vec;

use super::{Malformed, View, dead, decode};
use crate::membership::{Cause, Event, Member, Snapshot};
use crate::time::Now;
use crate::wire::Reader;

/// The view of a node that has left, kept current by the chunks that a member sends to guests
/// (`docs/protocol.md` §5.9.5).
///
/// Unlike a guest's [`View`], it continues the node's own view. It takes only records that are
/// greater than the known ones (§4.2), so a source that is behind brings no member back.
#[derive(Debug)]
pub struct LeaverView(View);

impl LeaverView {
    /// Continues from the last view of the node's membership.
    pub fn new(last: &Snapshot) -> Self {
        Self(View {
            version: last.version(),
            members: last.members().iter().map(|member| (member.id, member.clone())).collect(),
            gone: last.gone().to_vec(),
            ..View::new(last.local().clone())
        })
    }

    /// Takes in a chunk of any member, and returns what has changed.
    ///
    /// # Errors
    /// [`Malformed`]: the view has not changed. Ask another member.
    pub fn handle_chunk(&mut self, now: Now, chunk: &[u8]) -> Result<Vec<Event>, Malformed> {
        let mut reader = Reader::new(chunk);
        reader.u8().ok_or(Malformed)?;
        let mut records = Vec::new();
        while !reader.is_empty() {
            records.push(reader.slice().and_then(decode).ok_or(Malformed)?);
        }
        let mut events = Vec::new();
        for (member, age) in records {
            if !self.is_news(&member) {
                continue;
            }
            // The end of a later run is no leave of the run that this node knows.
            let known = self.0.members.get(&member.id).filter(|it| it.epoch != member.epoch);
            let superseded = known.map(|known| (dead(known, Cause::Superseded), None));
            let changed = superseded.into_iter().chain([(member, age)]).collect();
            events.extend(self.0.fold(Some(now), changed));
        }
        Ok(events)
    }

    fn is_news(&self, member: &Member) -> bool {
        let View { local, members, gone, .. } = &self.0;
        let rank = |it: &Member| (it.epoch, it.incarnation, it.state);
        let gone = || gone.iter().map(|gone| &gone.member).find(|it| it.id == member.id);
        let known = members.get(&member.id).or_else(gone);
        member.id != local.id && known.is_none_or(|known| rank(known) < rank(member))
    }

    /// Returns the view as an immutable value.
    pub fn snapshot(&self) -> Snapshot {
        self.0.snapshot()
    }
}

#[cfg(test)]
mod tests;
