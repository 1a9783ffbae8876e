//! The state machines of the queues of Raft and the store, against a modelled disk, link and
//! `apply`. Each seed is one workload, and `QUEUE_SEEDS=0..100000` chooses them.
//!
//! The *reference* is the same model in the order of arrival, with only the fixed limits of a shard
//! and a connection, and the store's limit of memory. A *patient* caller waits until its deadline.
//!
//! | promise | check |
//! |---|---|
//! | no harm | If the reference serves all patient callers in half their timeouts, none of them fails |
//! | a lone burst | It succeeds whole if the reference needs at most four fifths of its timeout. A store that has just started gets four more syncs |
//! | use | At one to four times the capacity, over 0.7 of the capacity is useful, and all is normal 10 s later |
//! | a stall | Raft, with one to three voters, is normal 10 s after a stall that has failed writes |
//! | order | No write of the store overtakes one of the same key, and no cancelled write begins |
//!
//! Suppose that the queue delays a write briefly, and the disks stall just then. That write can
//! fail although the reference has served it, so "no harm" has exceptions. `Excuse` in `search.rs`
//! lists them. This search prints each such workload, and fails if over one in 500 needs an excuse:
//!
//! ```sh
//! QUEUE_SEEDS=0..100000 cargo test --release -p chinwag-tests --test disk no_write \
//!     -- --include-ignored --nocapture
//! ```
//!
//! The model has one writing node, and lacks a connection's own rules for overload.

mod callers;
mod disk;
mod events;
mod promises;
mod raft;
mod search;
mod store;
mod vacancies;
mod workload;

// The machines are private to their crates, so this program compiles their files.
#[path = "../../../extensions/raft/src/replicated/request_queue"]
#[expect(dead_code, reason = "the model has no probes")]
mod request_queue {
    pub(crate) mod backlog;
    pub(crate) mod policy;
}

#[path = "../../../extensions/store/src/replica/disk/queue"]
#[expect(dead_code, reason = "the model has no background batches")]
mod queue {
    mod costs;
    pub(crate) mod policy;
    pub(crate) mod window;
}
