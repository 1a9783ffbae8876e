//! Kills a writing process at moments drawn from a seed, and checks that no acknowledged write is
//! lost and no write is torn.
//!
//! `CRASH_KILLS=200 cargo test --release --workspace --test processes crash --
//! --include-ignored --nocapture` kills more often. `CRASH_SEED` selects other moments.

mod lanes;

use std::assert_matches;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use chinwag::protocol::rng::Rng;
use chinwag::store::RedbStorage;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use self::lanes::{LANES, held};
use super::common::PATIENCE;

const WRITER: &str = env!("CARGO_BIN_EXE_chinwag-store-writer");
const KILLS: u64 = 30;
/// A new file is used after this many kills, so that file creation is tested too.
const KILLS_PER_FILE: u64 = 10;

/// When the process is killed.
#[derive(Clone, Copy, Debug)]
enum Moment {
    /// After it has printed this many lines.
    Lines(u32),
    /// This long after its start, possibly while it is creating or opening its file.
    After(Duration),
}

#[tokio::test]
#[ignore = "slow"]
async fn a_writer_killed_at_any_moment_loses_nothing_acknowledged() {
    let kills = number("CRASH_KILLS").unwrap_or(KILLS);
    let seed = number("CRASH_SEED").unwrap_or(1);
    let directory = tempfile::tempdir().expect("there is room");
    let mut chance = Rng::new(seed);
    let mut held = [0; LANES];
    let mut lines = 0;
    let mut unsaid = 0;
    let mut early = 0;
    for kill in 0..kills {
        let path = directory.path().join(format!("file-{}", kill / KILLS_PER_FILE));
        if kill % KILLS_PER_FILE == 0 {
            held = [0; LANES];
        }
        let moment = match chance.below(3) {
            // The writer creates the file in its first milliseconds.
            _ if kill % KILLS_PER_FILE == 0 => {
                Moment::After(Duration::from_micros(chance.below_u64(8_000)))
            }
            0 => Moment::After(Duration::from_micros(chance.below_u64(60_000))),
            _ => Moment::Lines(chance.below(120)),
        };
        let said = write_until(&path, moment, &held).await;
        if !path.exists() {
            assert_eq!(said.lines, 0, "it wrote to no file");
            early += 1;
            continue;
        }
        let inspected = inspect(&path)
            .await
            .unwrap_or_else(|error| panic!("seed {seed}, kill {kill}, {moment:?}: {error}"));
        for (lane, (&last, &found)) in said.acknowledged.iter().zip(&inspected).enumerate() {
            assert!(
                found == last || found == last + 1,
                "seed {seed}, kill {kill}, {moment:?}: lane {lane} was acknowledged {last} and \
                    holds {found}"
            );
            unsaid += found - last;
        }
        lines += said.lines;
        held = inspected;
    }
    println!(
        "{kills} kills: {lines} batches acknowledged, none lost, none torn; {unsaid} were there \
            without having been acknowledged; \
         {early} kills before there was a file"
    );
    assert!(lines > kills * 10, "only {lines} batches were written");
}

struct Said {
    /// The number of the last acknowledged batch of each lane (writer thread).
    acknowledged: [u64; LANES],
    lines: u64,
}

/// Starts the writer, kills it at `moment`, and returns the batches that it acknowledged.
async fn write_until(path: &Path, moment: Moment, held: &[u64; LANES]) -> Said {
    let mut command = Command::new(WRITER);
    let mut child =
        command.arg(path).stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("it starts");
    let mut stdout = BufReader::new(child.stdout.take().expect("piped")).lines();
    let mut said = Said { acknowledged: *held, lines: 0 };
    let mut is_killed = false;
    let patience = match moment {
        Moment::Lines(_) => PATIENCE,
        Moment::After(delay) => delay,
    };
    let listen = async {
        loop {
            if matches!(moment, Moment::Lines(wanted) if said.lines >= wanted.into()) && !is_killed
            {
                is_killed = true;
                child.start_kill().expect("it runs");
            }
            // Lines printed before the kill are still in the pipe.
            let Some(line) = stdout.next_line().await.expect("text") else { return };
            said.hear(&line);
        }
    };
    let heard_all = timeout(patience, listen).await.is_ok();
    if !heard_all {
        assert_matches!(moment, Moment::After(_), "it says nothing");
        child.start_kill().expect("it runs");
        while let Some(line) = stdout.next_line().await.expect("text") {
            said.hear(&line);
        }
    }
    let status = child.wait().await.expect("it was ours");
    assert_eq!(status.code(), None, "it was killed, and did not end by itself");
    said
}

impl Said {
    fn hear(&mut self, line: &str) {
        let (lane, batch) = line.split_once(' ').expect("two numbers");
        let (lane, batch): (usize, u64) =
            (lane.parse().expect("a lane"), batch.parse().expect("a batch"));
        assert_eq!(
            batch,
            self.acknowledged[lane] + 1,
            "batches of lane {lane} come one after the other"
        );
        self.acknowledged[lane] = batch;
        self.lines += 1;
    }
}

/// Reads a number from the environment, because a test cannot take arguments.
#[allow(clippy::disallowed_methods, reason = "how a test is asked to do more")]
fn number(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().unwrap_or_else(|_| panic!("{name} is a number")))
}

/// Returns the number of each lane's batch in the file, or 0 if it has none.
/// Fails if the file cannot be opened, or contains a torn write.
async fn inspect(path: &Path) -> Result<[u64; LANES], String> {
    let storage = RedbStorage::open(path).await.map_err(|error| error.to_string())?;
    let mut batches = [0; LANES];
    for (lane, batch) in batches.iter_mut().enumerate() {
        *batch = held(&storage, lane).await?;
    }
    Ok(batches)
}
