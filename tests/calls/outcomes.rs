//! The result of a call, as interceptors and statistics see it.

use std::sync::{Arc, Mutex};

use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Outgoing, service};
use chinwag_sim::Finding;
use chinwag_tests::life::lock;

use super::*;

struct Rows;

#[service(name = "rows")]
impl Rows {
    #[method(name = "list")]
    async fn list(&self, fails: bool, mut rows: Outgoing<u8>) -> Result<(), Status> {
        rows.send(&1).await?;
        if fails { Err(Status::new(Code::Internal, "no second row")) } else { Ok(()) }
    }

    #[method(name = "follow")]
    async fn follow(&self, mut rows: Outgoing<u8>) -> Result<(), Status> {
        rows.send(&1).await?;
        std::future::pending().await
    }

    #[method(name = "crash")]
    async fn crash(&self) {
        panic!("planted");
    }
}

/// The failures of the calls that have ended, with `None` for a success.
#[derive(Clone, Default)]
struct Ends(Arc<Mutex<Vec<Option<Code>>>>);

impl Interceptor for Ends {
    fn after(&self, _: &CallInfo, result: Result<(), &Status>, _: Duration) {
        lock(&self.0).push(result.err().map(|status| status.code));
    }
}

#[test]
fn a_stream_that_is_read_to_its_end_has_its_handlers_result() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |node: &Node| node.add_service(Rows)).await;
        let ends = Ends::default();
        nodes[0].add_interceptor(Role::Outbound, ends.clone());
        for peer in [1, 2] {
            let client = RowsClient(nodes[0].client(peer));
            for fails in [false, true] {
                let mut call = client.list(fails).await.expect("opened");
                while call.next().await.is_some() {}
            }
            client.follow().await.expect("opened").next().await;
            let expected = [None, Some(Code::Internal), Some(Code::Cancelled)];
            assert_eq!(std::mem::take(&mut *lock(&ends.0)), expected, "node {peer}");
        }
        let stats = nodes[0].stats();
        let errors = &stats.method(Role::Outbound, "rows", "list").expect("called").errors;
        assert_eq!(*errors, [(Code::Internal, 2)]);
    });
}

#[test]
fn a_panic_is_internal_at_the_handlers_node_too() {
    check(0..1, |world| async move {
        world.tolerate(Finding::Panic);
        let nodes = world.cluster(2, |node: &Node| node.add_service(Rows)).await;
        let ends = Ends::default();
        nodes[0].add_interceptor(Role::Inbound, ends.clone());
        for node in &nodes {
            RowsClient(node.client(1)).crash().await.expect_err("it panics");
        }
        assert_eq!(*lock(&ends.0), [Some(Code::Internal); 2]);
    });
}
