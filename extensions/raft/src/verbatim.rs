//! The body of [`AppendVerbatim`](crate::methods::AppendVerbatim), which carries entries as the
//! bytes that the leader has saved. A program that decodes and encodes an entry drops the fields
//! that only a later version of it knows.
//!
//! The body is a sequence of parts, each after its length as a little-endian `u64`. The first part
//! is a [`BatchHead`] in CBOR, and every further part is one entry.

use chinwag::Bytes;
use chinwag::codec::{CborCodec, CodecError};
use chinwag::messages::Codec;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::{LogIdOf, VoteOf};

use crate::group::RaftGroup;

/// The leader's vote, and the ids of the entry before the batch, of the last entry in the batch,
/// and of the last committed entry.
type BatchHead<C> = (VoteOf<C>, Option<LogIdOf<C>>, Option<LogIdOf<C>>, Option<LogIdOf<C>>);

/// Returns the body for `request`, whose entries the leader has saved as `saved`.
pub(crate) fn pack<C: RaftGroup>(
    request: &AppendEntriesRequest<C>,
    saved: &[Bytes],
) -> Result<Bytes, CodecError> {
    let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
    let last = entries.last().map(RaftEntry::log_id);
    let head: BatchHead<C> = (vote.clone(), prev_log_id.clone(), last, leader_commit.clone());
    let head = Bytes::from(CborCodec::encode(&head)?);

    let mut body = Vec::new();
    for part in [&head].into_iter().chain(saved) {
        body.extend_from_slice(&(part.len() as u64).to_le_bytes());
        body.extend_from_slice(part);
    }
    Ok(body.into())
}

/// Returns the request in `body`, and the bytes of each of its entries. Fails if an entry does not
/// decode.
pub(crate) fn unpack<C: RaftGroup>(
    mut body: &[u8],
    mut decode: impl FnMut(Bytes) -> Result<C::Entry, CodecError>,
) -> Result<(AppendEntriesRequest<C>, Vec<Bytes>), CodecError> {
    let (vote, prev_log_id, last, leader_commit): BatchHead<C> =
        CborCodec::decode(take_part(&mut body)?)?;

    let mut entries = Vec::<C::Entry>::new();
    let mut saved = Vec::new();
    while !body.is_empty() {
        let bytes = take_part(&mut body)?;
        entries.push(decode(bytes.clone())?);
        saved.push(bytes);
    }

    // The leader reads the bytes after openraft has chosen the entries. If the last ids agree, then
    // by Raft's log matching all entries do.
    if entries.last().map(RaftEntry::log_id) != last {
        return Err("the leader's log has changed while it was read".into());
    }
    Ok((AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }, saved))
}

/// Removes the first part from `body`, and returns a copy of it. The log keeps recent entries in
/// memory, and a slice would keep the connection's whole buffer there.
fn take_part(body: &mut &[u8]) -> Result<Bytes, CodecError> {
    const CUT_SHORT: &str = "the entries are cut short";
    let (len, rest) = body.split_first_chunk().ok_or(CUT_SHORT)?;
    let len = usize::try_from(u64::from_le_bytes(*len))?;
    let (part, rest) = rest.split_at_checked(len).ok_or(CUT_SHORT)?;
    *body = rest;
    Ok(Bytes::copy_from_slice(part))
}
