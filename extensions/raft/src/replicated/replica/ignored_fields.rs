//! Refuses commands, queries and entries with a field that this program ignores, unless their
//! sender has found the field [harmless].

use std::sync::Mutex;
use std::time::Duration;

use chinwag::extension::{IgnoredFields, excerpt};
use chinwag::protocol::time::Instant;
use chinwag::{Bytes, Context, Status};
use openraft::raft::AppendEntriesRequest;

use super::shared::ReplicaShared;
use crate::methods::IgnoredInBatch;
use crate::network::FOLLOWS;
use crate::replicated::TARGET;
use crate::replicated::name::GroupName;
use crate::replicated::state::AnyTypes;
use crate::replicated::wire::Outcome;
use crate::service::failed;
use crate::{harmless, lock};

/// The least time between two warnings of one replica.
const WARN_EVERY: Duration = Duration::from_mins(1);

/// Returns whether the call's sender has found the fields with this `checksum` harmless.
fn has_consent(cx: &Context, checksum: u64) -> bool {
    cx.headers().get(harmless::KEY).is_some_and(|value| *value == checksum.to_le_bytes())
}

/// Returns the answer to a command or query with `ignored` fields, or `None` if it may run.
pub(crate) fn refuse_request<T>(cx: &Context, ignored: IgnoredFields) -> Option<Outcome<T>> {
    if has_consent(cx, ignored.checksum()) { None } else { Some(Outcome::Ignores(ignored)) }
}

/// Returns the fields for which a follower refuses `request`, or `None` if it may append the
/// entries. `found` has the ignored fields of each entry, and `sent` its bytes.
pub(super) async fn refuse_entries(
    shared: &ReplicaShared,
    cx: &Context,
    request: &AppendEntriesRequest<AnyTypes>,
    sent: &[Bytes],
    found: Vec<Option<IgnoredFields>>,
) -> Result<Option<IgnoredInBatch>, Status> {
    let entries = &request.entries;
    let mut ignored = IgnoredInBatch::default();
    for (position, fields) in found.into_iter().enumerate() {
        let index = entries[position].log_id.index;
        if let Some(fields) = fields
            && !is_in_log(shared, index, &sent[position]).await?
        {
            ignored.0.insert(position, fields);
        }
    }

    let Some((position, first)) = ignored.0.first_key_value() else { return Ok(None) };
    if has_consent(cx, ignored.checksum()) {
        return Ok(None);
    }

    shared.refusals.record(shared.name, cx, entries[*position].log_id.index, first.name());
    Ok(Some(ignored))
}

/// Returns whether the replica has the entry at `index` already. A new leader sends some entries
/// again, and the replica may have taken them with a later version of its program.
async fn is_in_log(shared: &ReplicaShared, index: u64, sent: &Bytes) -> Result<bool, Status> {
    if shared.committed().is_some_and(|committed| index <= committed.index) {
        return Ok(true);
    }
    let saved = shared.log.saved_entries(index..index + 1).await.map_err(failed)?;
    Ok(saved.first() == Some(sent))
}

/// The entries that one follower has refused, for its warnings.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<Latest>);

#[derive(Default)]
struct Latest {
    index: Option<u64>,
    warned_at: Option<Instant>,
}

impl Refusals {
    /// Records that the entry at `index` was refused for `field`. Warns when that happens again,
    /// because an entry with harmless fields is refused only once.
    fn record(&self, name: GroupName, cx: &Context, index: u64, field: &str) {
        // The replica stops at the first batch in flight, if at any.
        if cx.headers().get(FOLLOWS).is_some() {
            return;
        }

        let now = cx.runtime().now().mono;
        let mut latest = lock(&self.0);
        let is_repeated = latest.index.replace(index) == Some(index);
        if !is_repeated || latest.warned_at.is_some_and(|at| now.since(at) < WARN_EVERY) {
            return;
        }
        latest.warned_at = Some(now);
        drop(latest);

        let GroupName { machine: group, shard } = name;
        let local = cx.runtime().id();
        let field = excerpt(field.escape_debug());
        tracing::warn!(
            target: TARGET, %local, group, shard, index,
            "the replica stops at a command with the unknown field `{field}`, until it runs the \
             same program as its leader; {}",
            harmless::REMEDY
        );
    }
}
