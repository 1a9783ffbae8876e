//! Kept slots with checkpoints in the store.
//!
//! All nodes share the slots of one name, whose states are handed over between the builds. Each
//! node also has a name of its own. No node can inherit those slots, so each run has to load the
//! checkpoints that the run before it has saved, in the other build.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use chinwag_leases::{Kept, Leases, Loading};
use chinwag_store::Store;
use chinwag_tokio::NodeId;
use serde::{Deserialize, Serialize};

use super::{Outcome, PAUSE, until};

/// The keyspace in which the store has the checkpoints.
pub const KEYSPACE: &str = "chinwag.checkpoints.1";

const SHARED_SLOTS: u32 = 16;

/// The length of the text in each of a node's own slots. The second is saved in several parts.
const TEXT_LENS: [usize; 2] = [100, 600_000];

#[derive(Default, Serialize, Deserialize)]
struct Shard {
    /// The number of the last run that has changed an own slot, or the changes of a shared one.
    number: u64,
    text: String,
}

pub struct Shards {
    /// The number of this run among those of its node, from 1.
    run: u64,
    shared: Kept<Shard>,
    own: Kept<Shard>,
}

impl Shards {
    pub fn start(id: NodeId, folder: &Path, leases: &Leases, store: &Store) -> Outcome<Self> {
        let run = count_run(&folder.join(format!("{}.runs", id.get())))?;
        let keep = |name: &str, count| {
            let load = move |slot: Loading| async move {
                assert_eq!(run, 1, "{slot:?} has neither a state nor a checkpoint");
                Ok(Shard::default())
            };
            leases.spread(name, count)?.keep_with_checkpoints(store.clone(), 10 * PAUSE, load)
        };

        let shared = keep("shared", SHARED_SLOTS)?;
        let own = keep(&format!("own-{}", id.get()), 2)?;
        Ok(Self { run, shared, own })
    }

    /// Changes the shared slots that this node serves. Returns whether there are any.
    pub fn change(&self) -> bool {
        let change = |slot| self.shared.with(key_of(&self.shared, slot), |shard| shard.number += 1);
        (0..SHARED_SLOTS).filter(|slot| change(*slot).is_ok()).count() > 0
    }

    /// Waits until this node serves shared slots and its own, and checks and changes the latter.
    pub async fn check(&self) -> Outcome {
        until("a shared slot with its state", || self.change()).await?;

        for (slot, len) in (0..).zip(TEXT_LENS) {
            let key = key_of(&self.own, slot);
            let text_of =
                |run: u64| if run == 0 { String::new() } else { run.to_string().repeat(len) };
            let renew = |shard: &mut Shard| {
                let Shard { number, text } = &*shard;
                assert!(number + 1 >= self.run, "run {} has found run {number}", self.run);
                assert!(*text == text_of(*number), "the text of run {number} differs");
                *shard = Shard { number: self.run, text: text_of(self.run) };
            };
            until("an own slot with its checkpoint", || self.own.with(&key, renew).is_ok()).await?;
        }
        Ok(())
    }
}

/// Adds one to the number of runs in `file`, and returns the sum.
fn count_run(file: &Path) -> Outcome<u64> {
    let run = match fs::read_to_string(file) {
        Ok(runs) => runs.parse::<u64>()? + 1,
        Err(error) if error.kind() == ErrorKind::NotFound => 1,
        Err(error) => return Err(error.into()),
    };
    fs::write(file, run.to_string())?;
    Ok(run)
}

fn key_of(kept: &Kept<Shard>, slot: u32) -> String {
    let mut keys = (0..10_000).map(|key| key.to_string());
    keys.find(|key| kept.slots().slot_of(key) == slot).expect("each slot has keys")
}
