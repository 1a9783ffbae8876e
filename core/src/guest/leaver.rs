//! [`LeaverView`]: the view of a node that has left and still finishes its work.

use alloc::vec::Vec;

use super::{Malformed, View, dead, decode_chunk};
use crate::membership::{Cause, Event, Member, Snapshot};
use crate::time::Now;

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
        let (_flags, records) = decode_chunk(chunk)?;

        let mut events = Vec::new();
        for (member, age) in records {
            if !self.is_news(&member) {
                continue;
            }

            // A record with a later epoch means that the member has restarted. Report the known run
            // as superseded first. Otherwise a leave of the later run would look like a leave of
            // the known run.
            let known = self.0.members.get(&member.id).filter(|known| known.epoch != member.epoch);
            let superseded = known.map(|known| (dead(known, Cause::Superseded), None));
            let changed = superseded.into_iter().chain([(member, age)]).collect();
            events.extend(self.0.fold(now, changed));
        }
        Ok(events)
    }

    /// Returns whether `member` is another node whose record is unknown, or greater than the known
    /// one (§4.2). The records of dead and left members count too.
    fn is_news(&self, member: &Member) -> bool {
        let View { local, members, gone, .. } = &self.0;
        let find_gone = || gone.iter().map(|gone| &gone.member).find(|gone| gone.id == member.id);
        let known = members.get(&member.id).or_else(find_gone);

        let rank = |record: &Member| (record.epoch, record.incarnation, record.state);
        member.id != local.id && known.is_none_or(|known| rank(known) < rank(member))
    }

    /// Returns the view as an immutable value.
    pub fn snapshot(&self) -> Snapshot {
        self.0.snapshot()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::guest::{changes, is_isolated, mark_isolated};
    use crate::id::{Epoch, NodeId};
    use crate::membership::State;

    fn run(id: u64, epoch: u64, state: State) -> Member {
        let member = Member::new(NodeId::new(id), Epoch::new(epoch), ([10, 0, 0, 1], 7_000).into());
        Member { state, ..member }
    }

    /// Returns the view of node 1, which has left and knows the nodes 2 and 3 in the epoch 5.
    fn view() -> LeaverView {
        let members = vec![run(2, 5, State::Alive), run(3, 5, State::Alive)];
        LeaverView::new(&Snapshot {
            version: 1,
            local: run(1, 5, State::Left),
            members,
            gone: vec![],
        })
    }

    /// §5.9.5.
    #[test]
    fn a_leaver_takes_only_greater_records() {
        let mut view = view();
        for (record, expected) in [
            (run(2, 5, State::Left), &["left"][..]),
            // This source has not heard of the leave yet.
            (run(2, 5, State::Alive), &[]),
            (run(1, 6, State::Alive), &[]),
            (run(3, 4, State::Left), &[]),
            // The run that this node knows was replaced, and did not leave.
            (run(3, 6, State::Left), &["died"]),
            (run(4, 5, State::Alive), &["joined"]),
        ] {
            let chunk = changes(core::slice::from_ref(&record));
            let events = view.handle_chunk(Now::default(), &chunk).expect("well formed");
            assert_eq!(Vec::from_iter(events.iter().map(Event::name)), expected, "{record:?}");
        }
        assert_eq!(view.snapshot().members(), [run(4, 5, State::Alive)]);
    }

    #[test]
    fn a_damaged_chunk_that_is_refused_changes_nothing() {
        let whole = changes(&[run(2, 5, State::Left), run(4, 5, State::Alive)]);
        let cut = (0..whole.len()).map(|len| whole[..len].to_vec());
        let flipped = (0..8 * whole.len()).map(|bit| {
            let mut chunk = whole.clone();
            chunk[bit / 8] ^= 1 << (bit % 8);
            chunk
        });
        let mut refused = 0;
        for chunk in cut.chain(flipped) {
            let mut damaged = view();
            if damaged.handle_chunk(Now::default(), &chunk).is_err() {
                assert_eq!(damaged.snapshot().members(), view().snapshot().members());
                refused += 1;
            }
        }
        assert!(refused >= whole.len() - 2);
    }

    /// §5.15.6.
    #[test]
    fn flag_4_marks_an_isolated_source_and_changes_no_view() {
        let mut chunk = changes(&[]);
        assert!(!is_isolated(&chunk));
        mark_isolated(&mut chunk);
        assert!(chunk == [4] && is_isolated(&chunk));
        assert!(view().handle_chunk(Now::default(), &chunk).expect("well formed").is_empty());
    }
}
