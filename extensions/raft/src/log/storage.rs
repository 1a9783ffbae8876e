//! openraft's traits for [`EntryLog`], and through it for [`RedbLog`].

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};

use chinwag::Bytes;
use futures_lite::{Stream, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, VoteOf};
use openraft::vote::RaftVote;
use openraft::{LogIdOptionExt, LogState, RaftLogReader, RaftTypeConfig};

use super::tables::{Change, MetadataKey};
use super::{CodecFns, RedbLog, decode, encode};
use crate::network::first_batch;

/// The bytes of entries after which reading for one request to a follower stops.
const READ_LEN_MAX: usize = 4 << 20;
/// The bytes of the longest command that waits in memory for a replica's state machine. openraft
/// loads up to 2,048 committed entries ahead, whatever their size.
const WAITING_LEN_MAX: usize = 8 << 10;

/// A [`RedbLog`] with the codec of its entries, which need not be that of their type.
pub(crate) struct EntryLog<C: RaftTypeConfig> {
    log: RedbLog,
    codec: CodecFns<C::Entry>,
    /// The size of a batch in bytes, if each request to a follower must be one batch.
    batch_len_max: Option<usize>,
    /// Whether a start renews the lease of the leader that the saved vote names.
    renews_lease: bool,
    /// The bytes of the longest command that openraft gets for the state machine.
    waiting_len_max: usize,
}

impl<C: RaftTypeConfig> EntryLog<C> {
    pub(crate) fn new(log: RedbLog, codec: CodecFns<C::Entry>) -> Self {
        Self { log, codec, batch_len_max: None, renews_lease: true, waiting_len_max: usize::MAX }
    }

    /// Returns the log of a replica of `Replicated`, which differs in three ways:
    ///
    /// - Each request is one batch of at most `len_max` bytes. openraft counts only entries, and so
    ///   would read and probe with far more bytes.
    /// - The member may vote as soon as it starts, because its group reads by no lease. After a
    ///   vote that has won, openraft would first wait for a whole lease. So it gets that vote as
    ///   undecided, until the leader calls again.
    /// - Long commands stay on the disk, and the state machine loads them itself. openraft gets a
    ///   blank entry with the same id. Its answer to a write has only the id and any membership.
    pub(crate) fn of_replica(log: RedbLog, codec: CodecFns<C::Entry>, len_max: usize) -> Self {
        let batch_len_max = Some(len_max);
        Self { log, codec, batch_len_max, renews_lease: false, waiting_len_max: WAITING_LEN_MAX }
    }

    async fn read(&self, range: Range<u64>, len_max: usize) -> io::Result<Vec<C::Entry>> {
        let saved = self.log.inner.entries(range, len_max).await?;
        self.decode(saved)
    }

    async fn read_request(&self, range: Range<u64>) -> io::Result<Vec<C::Entry>> {
        let Some(len_max) = self.batch_len_max else { return self.read(range, READ_LEN_MAX).await };
        let mut saved = self.log.inner.entries(range, len_max).await?;
        saved.truncate(first_batch(&saved, len_max));
        self.decode(saved)
    }

    /// Returns the entries that wait for the state machine.
    async fn read_waiting(&self, mut range: Range<u64>) -> io::Result<Vec<C::Entry>> {
        let mut waiting = Vec::new();
        while !range.is_empty() {
            let saved = self.log.inner.entries(range.clone(), READ_LEN_MAX).await?;
            if saved.is_empty() {
                break;
            }

            for bytes in saved {
                let is_long = bytes.len() > self.waiting_len_max;
                let mut entry = self.codec.decode_saved(bytes)?;
                if is_long && entry.get_membership().is_none() {
                    entry = C::Entry::new_blank(entry.log_id());
                }
                range.start = entry.index() + 1;
                waiting.push(entry);
            }
        }
        Ok(waiting)
    }

    fn decode(&self, saved: Vec<Bytes>) -> io::Result<Vec<C::Entry>> {
        saved.into_iter().map(|bytes| self.codec.decode_saved(bytes)).collect()
    }

    /// Purges through the saved snapshot, unless the log has every entry up to its end.
    ///
    /// A crash can lose the purge that follows an installed snapshot. openraft 0.10.2 makes up for
    /// that only if the log's last term is no later than the snapshot's. Otherwise entries that
    /// were never committed stay, and release 0.2.0 has even appended behind them.
    async fn close_gap(&mut self) -> io::Result<()> {
        let Some(meta) = self.log.inner.read(0..0, |reader| reader.snapshot_meta()).await? else {
            return Ok(());
        };
        let Some(last) = decode::<SnapshotMetaOf<C>>(meta)?.last_log_id else { return Ok(()) };

        let purged: Option<LogIdOf<C>> = self.log.metadata(MetadataKey::Purged)?;
        let covered = purged.next_index()..last.index() + 1;
        if covered.is_empty() || self.log.inner.has_all(covered).await? {
            return Ok(());
        }
        self.purge(last).await
    }

    /// Fails if the log would lack an entry before one of these `entries`.
    fn refuse_gap(&self, entries: &[(u64, Bytes)]) -> io::Result<()> {
        let mut last = match self.log.inner.last_index() {
            Some(last) => Some(last),
            None => self.log.metadata::<LogIdOf<C>>(MetadataKey::Purged)?.index(),
        };

        for &(index, _) in entries {
            if let Some(next) = last.map(|last| last + 1)
                && index > next
            {
                return Err(io::Error::other(format!(
                    "the log cannot take entry {index}, because it lacks entry {next}"
                )));
            }
            last = Some(index);
        }
        Ok(())
    }

    /// Returns the index of `entry`, and its bytes: the leader's, if they are known.
    fn encode(&self, entry: C::Entry) -> io::Result<(u64, Bytes)> {
        let index = entry.index();
        match self.log.originals().get::<C>(&entry)? {
            Some(bytes) => Ok((index, bytes)),
            None => Ok((index, (self.codec.encode)(entry)?)),
        }
    }
}

fn indices(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&last) => last.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl<C: RaftTypeConfig> RaftLogReader<C> for EntryLog<C> {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<C::Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.read(indices(&range), usize::MAX).await
    }

    async fn entries_stream<R>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = io::Result<C::Entry>> + Send
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        stream::iter(match self.read_waiting(indices(&range)).await {
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<C::Entry>> {
        self.read_request(start..end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<C>>> {
        let saved: Option<VoteOf<C>> = self.log.metadata(MetadataKey::Vote)?;
        if self.renews_lease {
            return Ok(saved);
        }
        Ok(saved.map(|vote| C::Vote::from_leader_id(vote.leader_id().clone(), false)))
    }
}

impl<C: RaftTypeConfig> RaftLogStorage<C> for EntryLog<C> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        let purged: Option<LogIdOf<C>> = self.log.metadata(MetadataKey::Purged)?;
        let last_indices = self.log.inner.last_index().map_or(0..0, |index| index..index + 1);
        let last = self.read(last_indices, usize::MAX).await?.pop().map(|entry| entry.log_id());

        // A log without entries ends at the last entry that was purged.
        let last_log_id = last.or_else(|| purged.clone());
        Ok(LogState { last_log_id, last_purged_log_id: purged })
    }

    async fn get_log_reader(&mut self) -> Self {
        Self { log: self.log.clone(), ..*self }
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> io::Result<()> {
        self.log.save_metadata(MetadataKey::Vote, vote.clone()).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> io::Result<()> {
        self.log.inner.set_committed(encode(&committed)?);
        Ok(())
    }

    /// Returns the id of the last entry that is known to be committed. The saved id can be
    /// outdated. openraft treats every membership entry except the last as committed, and asserts
    /// that it never truncates one, so the result covers those entries too.
    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        // openraft calls this once, before its start looks at any entry.
        self.close_gap().await?;

        let mut committed =
            self.log.metadata::<Option<LogIdOf<C>>>(MetadataKey::Committed)?.flatten();
        let mut next = committed.next_index();
        let mut last_change = None;

        loop {
            let entries = self.read(next..u64::MAX, READ_LEN_MAX).await?;
            let Some(last) = entries.last() else { return Ok(committed) };
            next = last.index() + 1;

            for change in entries.iter().filter(|entry| entry.get_membership().is_some()) {
                // A leader appends a change of the voters only after the previous one is committed.
                let previous_change = last_change.replace(change.log_id());
                committed = previous_change.or(committed);
            }
        }
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = C::Entry> + Send,
    {
        let entries = entries.into_iter().map(|entry| self.encode(entry));
        let entries = entries.collect::<io::Result<Vec<_>>>()?;
        self.refuse_gap(&entries)?;

        let done =
            Box::new(|done: Result<(), _>| flushed.io_completed(done.map_err(io::Error::from)));
        Ok(self.log.inner.append(entries, done).await?)
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> io::Result<()> {
        Ok(self.log.inner.write(Change::Truncate(last.next_index())).await?)
    }

    /// Does not wait for the disk, because openraft would send and answer no heartbeat meanwhile.
    /// Changes are saved in order, so a crash can only bring the purged entries back.
    async fn purge(&mut self, last: LogIdOf<C>) -> io::Result<()> {
        let purge = Change::Purge { end: last.index() + 1, last_id: encode(&last)? };
        Ok(self.log.inner.write_later(purge)?)
    }
}

impl RedbLog {
    /// Returns this log for entries that serde can encode.
    fn typed<C: RaftTypeConfig>(&self) -> EntryLog<C> {
        EntryLog::new(self.clone(), CodecFns::SERDE)
    }
}

impl<C: RaftTypeConfig> RaftLogReader<C> for RedbLog {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<C::Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.typed::<C>().try_get_log_entries(range).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<C::Entry>> {
        self.typed::<C>().limited_get_log_entries(start, end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<C>>> {
        self.typed::<C>().read_vote().await
    }
}

impl<C: RaftTypeConfig> RaftLogStorage<C> for RedbLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        self.typed::<C>().get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> io::Result<()> {
        self.typed::<C>().save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> io::Result<()> {
        self.typed::<C>().save_committed(committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        self.typed::<C>().read_committed().await
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = C::Entry> + Send,
    {
        self.typed::<C>().append(Vec::from_iter(entries), flushed).await
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> io::Result<()> {
        self.typed::<C>().truncate_after(last).await
    }

    async fn purge(&mut self, last: LogIdOf<C>) -> io::Result<()> {
        self.typed::<C>().purge(last).await
    }
}
