//! The errors after which a balanced call tries another member (`docs/protocol.md` §5.5.7).

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use chinwag::limits::RETRIES_SAVED;
use chinwag::{Code, Node, Status, service};
use chinwag_sim::{check, secs};
use chinwag_store::WriteError;

use super::cluster::bare;

/// A service whose methods all fail. It counts their runs.
struct Broken(Arc<AtomicU32>);

#[service(name = "broken")]
impl Broken {
    #[method(name = "member", idempotent, needs = ["store"])]
    async fn member(&self) -> Result<(), Status> {
        self.fail(WriteError::Clock)
    }

    #[method(name = "request", idempotent, needs = ["store"])]
    async fn bad_request(&self) -> Result<(), Status> {
        self.fail(WriteError::Exhausted)
    }

    #[method(name = "once", needs = ["store"])]
    async fn not_idempotent(&self) -> Result<(), Status> {
        self.fail(WriteError::Clock)
    }

    #[method(name = "free", idempotent)]
    async fn without_needs(&self) -> Result<(), Status> {
        self.fail(WriteError::Clock)
    }

    #[method(name = "forward", idempotent, needs = ["store"])]
    async fn forward(&self) -> Result<(), Status> {
        let node = Node::current().expect("a handler has one");
        BrokenClient(node.client(2)).member().await.map(drop)
    }

    fn fail(&self, error: WriteError) -> Result<(), Status> {
        self.0.fetch_add(1, Relaxed);
        Err(error.into())
    }
}

#[test]
fn only_a_members_own_fault_repeats_an_idempotent_call_and_only_within_the_budget() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 3).await;
        let runs = Arc::new(AtomicU32::new(0));
        for node in &nodes {
            node.condition("store").set_ready();
            node.add_service(Broken(runs.clone())).expect("added");
        }
        let client = BrokenClient(nodes[0].balanced().including_local());
        let runs_of = |result: Result<_, Status>| {
            let status = result.map(drop).expect_err("all fail");
            assert!(status.code == Code::AppError && status.may_have_run(), "{status}");
            runs.swap(0, Relaxed)
        };
        assert_eq!(runs_of(client.member().await), 3);
        for _each_member in 0..3 {
            assert_eq!(runs_of(client.bad_request().await), 1);
            assert_eq!(runs_of(client.not_idempotent().await), 1);
            assert_eq!(runs_of(client.without_needs().await), 1);
            assert_eq!(runs_of(client.forward().await), 1);
        }
        let mut total = 0;
        for _ in 0..200 {
            total += runs_of(client.member().await);
        }
        assert!(total <= 240 + RETRIES_SAVED, "{total} runs");
    });
}

#[test]
fn a_starting_member_does_not_hide_the_refusal_of_an_unready_one() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 4).await;
        let client = BrokenClient(nodes[0].balanced());
        assert_eq!(client.member().await.expect_err("none has it").code, Code::UnknownService);
        nodes[1].condition("store").set_waiting("it is behind");
        nodes[1].add_service(Broken(Arc::default())).expect("added");
        world.run_for(secs(6)).await;
        for _each_order in 0..6 {
            let status = client.member().await.expect_err("none serves");
            assert!(status.code == Code::Unavailable && !status.may_have_run(), "{status}");
            assert!(status.message.contains("it is behind"), "{status}");
        }
    });
}
