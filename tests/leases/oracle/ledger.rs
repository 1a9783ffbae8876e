//! [`Ledger`]: a record of every lease in a cluster. Each slot also has a register, which refuses
//! access with a fencing token below the highest that it has seen.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chinwag::{Node, NodeRuntime};
use chinwag_leases::Lease;
use chinwag_sim::history::{History, KeyValue, KeyValueOp};
use chinwag_sim::millis;
use futures_lite::future::or;

pub(super) const SLOTS: u32 = 8;

#[derive(Clone, Default)]
pub(super) struct Ledger {
    book: Arc<Mutex<Book>>,
    history: History<KeyValue>,
}

#[derive(Default)]
pub(super) struct Book {
    /// The number of the secret that a starting node gets.
    pub(super) key: u8,
    /// The voters that a starting node lists.
    pub(super) voters: Vec<u64>,
    /// Lists that replace `voters` on misconfigured nodes, by node id.
    pub(super) wrong_voters: BTreeMap<u64, Vec<u64>>,
    pub(super) on_ending: OnEnding,
    /// The extra time for which a leaving node keeps a lease that is ending.
    pub(super) leave_delay: Duration,
    /// Whether wall clocks stop while hosts are suspended. The promise does not cover that case, so
    /// overlapping leases, falling tokens and stale inherited state are excused.
    pub(super) clocks_stop: bool,
    /// Whether nodes beyond the first three may vote.
    pub(super) has_more_voters: bool,
    pub(super) is_idle: bool,
    /// The number of reads and writes that the registers have refused for a stale token.
    pub(super) fenced: u64,
    /// Whether a voter has restarted on a clock that was set back, so that tokens may fall.
    is_set_back: bool,
    /// The highest wall-clock time seen on each node, in milliseconds.
    walls: BTreeMap<u64, u64>,
    /// The leases not yet dropped or handed over, each with its node's id, by serial number.
    leases: BTreeMap<u64, (Lease, u64)>,
    count: u64,
    /// The token of each slot's latest lease.
    tokens: BTreeMap<u32, u64>,
    /// The highest token and the value of each slot's register.
    registers: BTreeMap<u32, (u64, Option<String>)>,
}

/// The way in which a holder gives up a lease that is ending.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum OnEnding {
    /// The holder drops the lease, lingers, or hands the lease over, at random.
    #[default]
    Any,
    /// The holder keeps the lease for a random time under 7 s, and then drops it.
    Linger,
    /// The holder hands the lease over. Every new lease must then inherit state.
    HandOver,
}

/// A guard that removes a lease from the [`Book`] when its task ends, even in a crash.
struct Entry(Ledger, u64);

impl Entry {
    fn take(&self) -> Option<Lease> {
        self.0.book().leases.remove(&self.1).map(|(lease, _)| lease)
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.take();
    }
}

impl Ledger {
    pub(super) fn book(&self) -> MutexGuard<'_, Book> {
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the slot, the token and the node of each lease that is held.
    pub(super) fn held(&self) -> Vec<(u32, u64, u64)> {
        let book = self.book();
        let held = book.leases.values().filter(|(lease, _)| lease.is_held());
        held.map(|(lease, id)| (lease.slot(), lease.token(), *id)).collect()
    }

    pub(super) fn assert_linearizable(&self) {
        assert!(self.history.operations().len() >= SLOTS as usize);
        self.history.check().expect("the registers are linearizable");
    }

    pub(super) async fn watch_wall_clock(self) {
        let runtime = NodeRuntime::current();
        let (id, started) = (runtime.id().get(), runtime.now().wall.as_millis());
        let before = self.book().walls.get(&id).copied().unwrap_or(0);
        let is_voter = id <= 3 || self.book().has_more_voters;
        self.book().is_set_back |= is_voter && started + 1_500 < before;
        loop {
            let now = runtime.now().wall.as_millis();
            self.book().walls.entry(id).and_modify(|wall| *wall = now.max(*wall)).or_insert(now);
            runtime.sleep(millis(250)).await;
        }
    }

    /// Writes to the slot's register until the lease is ending or a write is refused. Then gives
    /// the lease up as [`OnEnding`] specifies.
    pub(super) async fn hold(self, lease: Lease) {
        let runtime = NodeRuntime::current();
        let (slot, token, ending) = (lease.slot(), lease.token(), lease.ending());
        let entry = self.enter(lease, runtime.id().get());
        or(self.write(slot, token), async { _ = ending.await }).await;
        self.access(slot, token, None); // a read that was under way
        let delay = self.book().leave_delay;
        if !delay.is_zero() && Node::current().is_some_and(|node| node.is_leaving()) {
            runtime.sleep(delay).await;
        }
        let on_ending = self.book().on_ending;
        match (on_ending, runtime.rng().below(4)) {
            (OnEnding::Any, 0) => {}
            (OnEnding::Any, 1) | (OnEnding::Linger, _) => {
                runtime.sleep(millis(runtime.rng().below_u64(7_000))).await;
            }
            _ => _ = entry.take().expect("it was entered").hand_over(&token).await,
        }
    }

    /// Records a new lease, and checks its exclusivity, token and inherited state. One check is
    /// enough, because two leases can only begin to overlap when one of them starts.
    fn enter(&self, mut lease: Lease, id: u64) -> Entry {
        let (slot, token, mut book) = (lease.slot(), lease.token(), self.book());
        let giver = lease.inherit::<u64>().expect("a token").map(|token| token.to_native());
        let before = book.tokens.get(&slot).copied();
        assert!(giver.is_none() || lease.predecessor() == giver, "{lease:?} has another's state");
        assert!(
            giver.is_some() || book.on_ending != OnEnding::HandOver,
            "{lease:?} has lost its state"
        );
        // The lease may have expired already, if its node paused between the grant and this call.
        if lease.is_held() {
            let rival = book.leases.values().find(|(it, _)| it.slot() == slot && it.is_held());
            assert!(rival.is_none() || book.clocks_stop, "{lease:?} is held twice: {rival:?}");
            if !book.is_set_back && !book.clocks_stop {
                assert!(Some(token) > before, "the token of {lease:?} is not above {before:?}");
                let is_direct = lease.predecessor().is_none_or(|it| Some(it) == before);
                assert!(is_direct, "{lease:?} has inherited stale state");
            }
        }
        if lease.is_held() || Some(token) > before {
            book.tokens.insert(slot, token);
        }
        book.count += 1;
        let number = book.count;
        book.leases.insert(number, (lease, id));
        Entry(self.clone(), number)
    }

    /// Reads the slot's register once, and then writes it until a write is refused. Each write is
    /// recorded as replacing this holder's last known value, so a second writer is detected.
    async fn write(&self, slot: u32, token: u64) {
        let runtime = NodeRuntime::current();
        let Some(mut known) = self.access(slot, token, None) else { return };
        for count in 0_u64.. {
            let value = format!("{token}.{count}");
            let write = self.history.begin(KeyValueOp::Put(slot.to_string(), value.clone()));
            if self.access(slot, token, Some(value.clone())).is_none() {
                return write.fail();
            }
            write.ok(known.replace(value));
            runtime.sleep(millis(runtime.rng().below_u64(2_000))).await;
            if self.book().is_idle {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Writes or reads a register, and returns its value. Returns `None` if the register has seen a
    /// higher token.
    fn access(&self, slot: u32, token: u64, write: Option<String>) -> Option<Option<String>> {
        let book = &mut *self.book();
        let (highest, value) = book.registers.entry(slot).or_default();
        if token < *highest {
            book.fenced += 1;
            return None;
        }
        (*highest, *value) = (token, write.or(value.take()));
        Some(value.clone())
    }
}
