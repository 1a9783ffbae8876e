//! A process that writes documents to a file until it is killed, and a check of that file.
//!
//! Each lane (a writer thread) writes all of its keys in one batch, repeatedly. Values are derived
//! from the lane, key and batch number. The lane prints each acknowledged batch on stdout. After a
//! kill at any moment, all keys of a lane must hold the same batch: the last one printed, or the
//! next one.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;

use chinwag::protocol::rng::{Rng, mix};
use chinwag::{Bytes, NodeId, Timestamp};
use chinwag_store::{Document, Key, RedbStorage, Storage as _, Version};
use futures_lite::future::block_on;

/// The number of concurrent writers. There are several so that they share transactions.
pub const LANES: usize = 6;
const KEYS_PER_LANE: u64 = 5;
const KEYSPACE: &str = "crash";
/// The limit on a value's length, in bytes. It exceeds the file's page size, so that some values
/// span pages.
const VALUE_LEN_MAX: u32 = 6_000;

/// Writes to the file named by the only argument until the process is killed. Returns only after an
/// error, which includes a closed stdout.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let Some(path) = args.into_iter().nth(1).map(PathBuf::from) else {
        let _ = writeln!(io::stderr(), "usage: chinwag-store-writer FILE");
        return ExitCode::FAILURE;
    };
    if let Err(error) = write_all_lanes(&path) {
        let _ = writeln!(io::stderr(), "chinwag-store-writer: {error}");
    }
    ExitCode::FAILURE
}

/// Writes to the file `path` with one thread for each lane.
fn write_all_lanes(path: &Path) -> Result<(), String> {
    let opened = block_on(RedbStorage::open(path));
    let storage = &opened.map_err(|error| format!("cannot open {}: {error}", path.display()))?;
    thread::scope(|scope| {
        let spawn = |lane| scope.spawn(move || block_on(write(storage, lane)));
        let threads = Vec::from_iter((0..LANES).map(spawn));
        for thread in threads {
            thread.join().map_err(|_| "a lane panicked")??;
        }
        Ok(())
    })
}

async fn write(storage: &RedbStorage, lane: usize) -> Result<(), String> {
    let mut batch = held(storage, lane).await?;
    loop {
        batch += 1;
        let documents =
            keys(lane).map(|key| (Key::from(key), document(lane, key, batch))).collect();
        storage.merge(KEYSPACE, documents).await.map_err(|error| error.to_string())?;
        // Each line is one write, so the output of different lanes does not mix.
        writeln!(io::stdout(), "{lane} {batch}").map_err(|error| error.to_string())?;
    }
}

/// Returns the number of each lane's batch in the file, or 0 if it has none.
///
/// # Errors
/// The file cannot be opened, or contains a torn write.
pub async fn inspect(path: &Path) -> Result<[u64; LANES], String> {
    let storage = RedbStorage::open(path).await.map_err(|error| error.to_string())?;
    let mut batches = [0; LANES];
    for (lane, batch) in batches.iter_mut().enumerate() {
        *batch = held(&storage, lane).await?;
    }
    Ok(batches)
}

/// Returns the lane's batch number, after checking that each key holds that batch's exact bytes.
async fn held(storage: &RedbStorage, lane: usize) -> Result<u64, String> {
    let asked: Vec<Key> = keys(lane).map(Key::from).collect();
    let documents = storage.get(KEYSPACE, &asked).await.map_err(|error| error.to_string())?;
    let batch = documents[0].as_ref().map_or(0, |document| document.version.stamp.get());
    for (key, found) in keys(lane).zip(documents) {
        let expected = (batch > 0).then(|| document(lane, key, batch));
        if found != expected {
            let found = found.map(|document| document.version);
            return Err(format!(
                "torn: key {key} of lane {lane} holds {found:?}, or other bytes; the first holds \
                    {batch}"
            ));
        }
    }
    Ok(batch)
}

fn keys(lane: usize) -> impl Iterator<Item = u64> {
    // The keys of different lanes are interleaved, so that they share pages.
    (0..KEYS_PER_LANE).map(move |at| at * LANES as u64 + lane as u64)
}

fn document(lane: usize, key: u64, batch: u64) -> Document {
    let mut chance = Rng::new(mix(batch) ^ mix(key) ^ lane as u64);
    let len = chance.below(VALUE_LEN_MAX);
    let value: Vec<u8> =
        (0..len.div_ceil(8)).flat_map(|_| chance.next_u64().to_le_bytes()).collect();
    let version = Version { stamp: Timestamp::from_raw(batch), node: NodeId::new(1) };
    Document { version, value: Some(Bytes::from(value)) }
}
