//! [`CASES`]: the rows of the table.
//!
//! A case whose job is N operations on a state of size N shows a ratio near 100 if one operation
//! visits the whole state. Where an operation may rightly do so, the case fixes their number.

use crate::trial::{Outcome, Trial};
use crate::{
    calls, checker, checkpoints, guests, leases, members, raft, registry, simulator, store, tool,
    topics,
};

pub(crate) struct Case {
    /// The area and the job, in which N stands for the size.
    pub(crate) name: &'static str,
    /// The usual size.
    pub(crate) size: usize,
    pub(crate) run: fn(&Trial) -> Outcome,
}

impl Case {
    pub(crate) fn needs_tool(&self) -> bool {
        self.name.starts_with("tool:")
    }
}

/// Each line has a case's name, its usual size, the method of [`Trial`] that runs it, and its code.
macro_rules! cases {
    ($($name:literal, $size:literal, $runner:ident($case:path);)*) => {
        &[$(Case { name: $name, size: $size, run: |trial| Trial::$runner(trial, $case) }),*]
    };
}

pub(crate) const CASES: &[Case] = cases! {
    "members: N learn of ten changes of metadata", 10, simulated(members::change_metadata);
    "members: N get ten broadcasts", 10, simulated(members::broadcast);
    "members: N learn of a kill", 10, simulated(members::kill);
    "members: 10,000 quorums are selected among N", 10, simulated(members::select);
    "members: 10,000 keys find their owners among N", 10, simulated(members::find_owners);

    "calls: N at once", 1_000, on_tokio(calls::at_once);
    "calls: 2,000 are balanced over N members", 4, on_tokio(calls::balance);
    "calls: 200 balanced ones decode N bytes", 4_000, on_tokio(calls::decode);
    "calls: 2,000 balanced ones need one of N conditions", 100, on_tokio(calls::need);
    "calls: 2,000 find the one of N members that meets their need", 4, on_tokio(calls::find_ready);
    "calls: N are recorded as metrics", 2_000, on_tokio(calls::record_metrics);
    "streams: one has N chunks", 2_000, on_tokio(calls::upload);
    "streams: N at once", 100, on_tokio(calls::upload_at_once);
    "streams: N subscriptions get ten chunks", 100, on_tokio(calls::subscribe);
    "one-way: N messages", 5_000, on_tokio(calls::send);
    "one-way: N tasks send and flush", 500, on_tokio(calls::send_at_once);
    "one-way: N senders flush one after another", 500, on_tokio(calls::flush_in_turn);
    "guests: N connect by certificate, and make ten calls", 10, simulated(guests::connect);
    "guests: one with a certificate makes N calls at once", 500, simulated(guests::call_at_once);

    "registry: N entries are set, read and removed", 2_000, on_tokio(registry::set);
    "registry: N watches get a change each", 500, on_tokio(registry::watch);
    "registry: a new member copies N entries", 2_000, on_tokio(registry::copy);
    "registry: N flushes wait for a stalled member", 200, on_tokio(registry::flush);
    "registry: N simulated members get 100 entries", 5, simulated(registry::spread);
    "topics: N messages", 5_000, on_tokio(topics::publish);
    "topics: N subscribers start at once", 50, on_tokio(topics::subscribe_at_once);
    "topics: N topics get a message each", 500, on_tokio(topics::publish_to_each);
    "topics: N subscribers get 100 messages", 100, on_tokio(topics::fan_out);
    "topics: N simulated members get 100 messages", 5, simulated(topics::spread);

    "leases: N slots are granted, and held for 20 s", 400, simulated(leases::grant);
    "leases: N nodes hold 256 slots for 10 s", 5, simulated(leases::hold);
    "leases: N slots lose a holder to a kill", 400, simulated(leases::kill);
    "leases: N calls go to N slots", 400, simulated(leases::call);
    "leases: N subscriptions go to N slots", 200, simulated(leases::subscribe);
    "leases: a batch has N keys", 2_000, simulated(leases::batch);
    "kept slots: a node joins N slots", 400, simulated(leases::join);
    "kept slots: a node leaves N slots", 400, simulated(leases::move_slots);
    "kept slots: a node leaves 64 slots with N keys", 10_000, simulated(leases::move_keys);
    "kept slots: N save a checkpoint", 50, simulated(checkpoints::save);
    "kept slots: N commit at once", 50, simulated(checkpoints::commit_slots);
    "kept slots: 64 get N commits at once", 1_000, simulated(checkpoints::commit_often);
    "kept slots: N are visited 100 times", 200, simulated(checkpoints::visit);
    "kept slots: all nodes stop, and save N", 50, simulated(checkpoints::stop_slots);
    "kept slots: all nodes stop, and save N kB in 64", 2_500, simulated(checkpoints::stop_bytes);

    "store: N puts", 1_000, on_tokio(store::put);
    "store: N gets", 1_000, on_tokio(store::get);
    "store: N deletes", 1_000, on_tokio(store::delete);
    "store: N keys are put, read and deleted in batches", 2_000, on_tokio(store::batches);
    "store: `put_many` refuses N values of 1 MiB", 100, on_tokio(store::refuse);
    "store: N keyspaces get 100 keys", 25, on_tokio(store::fill_keyspaces);
    "store: N tombstones are made and purged", 2_000, on_tokio(store::purge);
    "store: N watches are opened and dropped", 1_000, on_tokio(store::open_watches);
    "store: N watches get a change each", 500, on_tokio(store::notify_watches);
    "store: 100 calls of `catch_up` on N keys", 2_000, on_tokio(store::catch_up);
    "store: 100 calls of `catch_up` on N keyspaces", 25, on_tokio(store::catch_up_keyspaces);
    "store: 100 views of N strings are put and read", 200, on_tokio(store::views);
    "store: a replica returns, and lacks N keys", 2_000, on_tokio(store::rejoin);
    "store: a new replica copies N keys", 2_000, on_tokio(store::join);
    "store: a replica with N keys retires", 2_000, on_tokio(store::retire);
    "store file: N puts", 2_000, on_tokio(store::file::put);
    "store file: N gets", 2_000, on_tokio(store::file::get);
    "store file: `len` and `keys` of N", 2_000, on_tokio(store::file::keys);
    "store file: `scan` of N", 2_000, on_tokio(store::file::scan);
    "store file: 100 scans of ten keys behind N deletes", 2_000, on_tokio(store::file::outbox);
    "store file: a watch loads N keys", 2_000, on_tokio(store::file::load);
    "store file: `export` of N", 2_000, on_tokio(store::file::export);
    "store file: `import` of N", 2_000, on_tokio(store::file::import);
    "store file: a start with N keys", 2_000, on_tokio(store::file::start);
    "store file: `repair` of N", 20, on_tokio(store::file::repair);

    "Raft: N writes and reads", 500, simulated(raft::write);
    "Raft: N watchers see ten writes", 200, simulated(raft::watch);
    "Raft: N watchers see ten writes by `next_fresh`", 200, simulated(raft::watch_fresh);
    "Raft: N reads at once", 500, simulated(raft::read_at_once);
    "Raft: three replicas take a snapshot of N keys", 5_000, simulated(raft::snapshot);
    "Raft: a new voter copies N keys", 5_000, simulated(raft::join);
    "Raft: N groups start, and idle for 2 s", 5, simulated(raft::start_groups);
    "Raft: a node with N groups leaves, and saves their witnesses", 5, simulated(raft::leave);
    "Raft file: a stop and start with a witness of N keys", 5_000, on_tokio(raft::restart);
    "Raft file: a backup of N keys", 5_000, on_tokio(raft::back_up);
    "Raft file: a recovery and start with N keys", 5_000, on_tokio(raft::recover);

    "simulator: N hosts form a cluster", 10, simulated(simulator::form);
    "simulator: N hosts idle for 30 s", 10, simulated(simulator::idle);
    "simulator: five hosts have N seconds of chaos", 30, simulated(simulator::chaos);
    "simulator: N tasks sleep ten times", 500, simulated(simulator::sleep);
    "checker: N operations on a register", 1_000, on_tokio(checker::pass);
    "checker: N operations, of which a tenth time out", 200, on_tokio(checker::pass_with_timeouts);
    "checker: a stale read among 200, and N timeouts", 4, on_tokio(checker::find_stale_read);
    "checker: ten operations on each of N keys", 200, on_tokio(checker::pass_keys);

    "tool: `members` of N", 10, on_tokio(tool::members);
    "tool: `status` of N members", 10, on_tokio(tool::status);
    "tool: `leases` of N slots", 400, on_tokio(tool::leases);
};
