//! How often a replica decodes a snapshot to check its CBOR.

use std::cell::Cell;
use std::collections::BTreeMap;

use chinwag_openraft::{RedbLog, Replicated, StateMachine};
use chinwag_sim::check;
use serde::{Deserialize, Deserializer, Serialize};

use crate::founding::nodes;
use crate::group::FILE;

thread_local! {
    /// The number of times that this thread has decoded a [`Counted`].
    static DECODED: Cell<usize> = const { Cell::new(0) };
}

#[derive(Clone, Default, Serialize)]
struct Counted(u8);

impl<'de> Deserialize<'de> for Counted {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        DECODED.set(DECODED.get() + 1);
        u8::deserialize(from).map(Self)
    }
}

/// A map with integer keys, which the codec reads back when it encodes it.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Accounts(BTreeMap<u64, u64>, Counted);

impl StateMachine for Accounts {
    const NAME: &'static str = "accounts";
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Self;

    fn apply(&mut self, account: u64) {
        *self.0.entry(account).or_default() += 1;
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(&mut self, snapshot: Self) {
        *self = snapshot;
    }
}

#[test]
fn a_snapshot_with_integer_keys_is_decoded_once() {
    check(0..1, |world| async move {
        nodes(&world, 1).await;
        let node = world.node(0).expect("it runs");
        let log = RedbLog::open_simulated(&world.disk_of(&node), FILE).expect("it opens");
        let group = Replicated::start(&node, [1], log, Accounts::default()).await.expect("started");
        group.write(7).await.expect("written");

        DECODED.set(0);
        group.backup("data/backup").await.expect("taken");
        assert_eq!(DECODED.get(), 1);
    });
}
