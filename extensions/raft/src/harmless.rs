//! The exchange about fields of a command that its receiver ignores.
//!
//! ```text
//!   sender                                      receiver
//!   bytes, "raft harmless": empty        ~~~>   ignores some fields, and runs nothing
//!   checks them with its own type        <~~~   their places, and a checksum
//!   the same bytes, with that checksum   ~~~>   accepts them
//! ```
//!
//! The sender is a handle that calls the leader, or the leader that calls a follower. It sends
//! the empty header because a receiver of release 0.2.0 names the places only then.

use chinwag::extension::excerpt;

use crate::network::Header;

pub(crate) const KEY: &str = "raft harmless";

/// The advice in each message about a refused field. A `HashSet` is encoded as a list, and a list
/// in another order may mean something else. So such a default does not count as harmless.
pub(crate) const REMEDY: &str = "until all replicas have a field, leave it at its default, and \
    omit it with `skip_serializing_if` if that default has no fixed order, as in a `HashSet`";

/// Returns the header of a call whose sender has found the fields with this `checksum` harmless.
pub(crate) fn header(checksum: Option<u64>) -> Header {
    (KEY, checksum.map(|checksum| checksum.to_le_bytes().to_vec()).unwrap_or_default())
}

/// Returns the reason for refusing a value with `field`, which the replica on `node` ignores.
pub(crate) fn refusal(node: u64, field: &str) -> String {
    let field = excerpt(field.escape_debug());
    format!("node {node} does not know the field `{field}`; {REMEDY}")
}
