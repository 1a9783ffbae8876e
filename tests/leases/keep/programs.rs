//! The programs that several tests deploy.

use std::time::Duration;

use chinwag_leases::{BoxError, Loading};

use super::deployment::Host;
use super::rig::{Add, Counts, Shard, empty, shards};
use super::table::Table;

/// Returns a program with `count` slots of over `len` bytes, and checkpoints in the store.
pub(super) fn in_store(
    count: u32,
    len: usize,
    interval: Duration,
) -> impl Fn(&Host) -> Result<Add, BoxError> {
    move |host| {
        let load = move |_: Loading| async move { Ok(shard_of(len)) };
        Ok(shards(host.spread(count)?.keep_with_checkpoints(host.store(), interval, load)?))
    }
}

/// Returns a program with `count` small slots, and checkpoints in `table`.
pub(super) fn in_table(
    count: u32,
    table: &Table,
    interval: Duration,
) -> impl Fn(&Host) -> Result<Add, BoxError> + use<> {
    let table = table.clone();
    move |host| {
        Ok(shards(host.spread(count)?.keep_with_checkpoints(table.clone(), interval, empty)?))
    }
}

/// Returns a state of a little over `len` bytes.
pub(super) fn shard_of(len: usize) -> Shard {
    Shard { counts: Counts::from([("x".repeat(len), 0)]) }
}
