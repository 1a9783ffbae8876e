//! The state machines of the queues of Raft and the store, against a modelled disk, link and
//! `apply`. Each seed is one workload, and `QUEUE_SEEDS=0..100000` chooses them.
//!
//! The *reference* is the same model in the order of arrival, with only the fixed limits of a shard
//! and a connection, and the store's limit of memory. A *patient* caller waits until its deadline.
#![expect(clippy::print_stdout, reason = "a search lists its findings")]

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
#[path = "../../integrations/openraft/src/replicated/gate"]
#[expect(dead_code, reason = "the model has no probes")]
mod gate {
    pub(crate) mod backlog;
    pub(crate) mod policy;
}

#[path = "../../extensions/store/src/replica/disk/queue"]
#[expect(dead_code, reason = "the model has no background batches")]
mod queue {
    mod costs;
    pub(crate) mod policy;
    pub(crate) mod window;
}

#[path = "../../extensions/store/src/model"]
#[expect(dead_code, unreachable_pub, reason = "the queue needs only a few limits")]
mod model {
    pub(crate) mod limits;
}
