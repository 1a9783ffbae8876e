//! The bytes of requests, replies and chunks. They follow from the operation's number, so that the
//! receiver can check them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use chinwag::protocol::rng::mix;
use chinwag::{Bytes, Raw};

use super::op::OpId;
use super::record::Record;

pub(super) const LEN_MAX: usize = 1024 * 1024;
/// The largest body of a bulk transfer between nodes with default settings.
pub(super) const BULK_LEN_MAX: usize = 15 * LEN_MAX;
/// Bytes of the number with which a request begins. A shorter request has it in [`HEADER`].
pub(super) const ID_LEN: usize = 8;
pub(super) const HEADER: &str = "op";

const OFFSETS: usize = 4_093;

static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let block: Vec<u8> = (0..65_521).map(|at| mix(at).to_le_bytes()[0]).collect();
    block.repeat(BULK_LEN_MAX / block.len() + 2)
});

/// Returns the reply of an operation, or its chunk with this index.
pub(super) fn part(id: OpId, index: usize, len: usize) -> Raw {
    Raw(Bytes::from_static(&NOISE[(id * 31 + index) % OFFSETS..][..len]))
}

/// Returns the request of an operation. The record counts it until its last view is dropped.
pub(super) fn request(record: &Record, id: OpId, len: usize) -> Raw {
    let mut bytes = part(id, 0, len).0.to_vec();
    if len >= ID_LEN {
        bytes[..ID_LEN].copy_from_slice(&number(id));
    }
    record.bodies.fetch_add(1, Ordering::SeqCst);
    Raw(Bytes::from_owner(Counted { bytes, count: record.bodies.clone() }))
}

pub(super) fn number(id: OpId) -> [u8; ID_LEN] {
    (id as u64).to_le_bytes()
}

pub(super) fn id_in(bytes: &[u8]) -> OpId {
    let number = bytes.first_chunk().expect("every request has its number");
    u64::from_le_bytes(*number).try_into().expect("it was an index")
}

pub(super) fn is_request(bytes: &[u8], id: OpId, len: usize) -> bool {
    let skipped = if len >= ID_LEN { ID_LEN } else { 0 };
    bytes.len() == len && bytes[skipped..] == part(id, 0, len).0[skipped..]
}

/// Records damage unless `bytes` are [`part`] of these arguments.
pub(super) fn check_part(record: &Record, bytes: &[u8], id: OpId, index: usize, len: usize) {
    if *bytes != *part(id, index, len).0 {
        record.history().damage.push(format!("part {index} of #{id} has other bytes"));
    }
}

struct Counted {
    bytes: Vec<u8>,
    count: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::SeqCst);
    }
}
