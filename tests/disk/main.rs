//! The files of the store and of Raft, and their queues of writes.

mod files;
mod queues;

// The store's queue, which `queues` compiles, finds its limits at this path.
#[path = "../../extensions/store/src/model"]
#[expect(dead_code, unreachable_pub, reason = "the queue needs only a few limits")]
mod model {
    pub(crate) mod limits;
}
