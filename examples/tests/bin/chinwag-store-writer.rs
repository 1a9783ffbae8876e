//! The process that the crash test kills. It writes documents to a file until then.

#[path = "../processes/crash/lanes.rs"]
mod lanes;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;

use chinwag::store::{Key, RedbStorage, Storage as _};
use futures_lite::future::block_on;

use lanes::{KEYSPACE, LANES, document, held, keys};

/// Writes to the file named by the only argument until the process is killed. Returns only after an
/// error, which includes a closed stdout.
fn main() -> ExitCode {
    let Some(path) = std::env::args_os().nth(1).map(PathBuf::from) else {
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
