//! A caller can tell an outage of an extension from a handler's own error (`docs/protocol.md`
//! §5.5.14).

use std::time::Duration;

use chinwag::{Code, Consistency, Context, Status, service};
use chinwag_leases::{HandOverError, LeasesError};
use chinwag_share::SetError;
use chinwag_sim::fault::Quality;
use chinwag_sim::{check, millis};
use chinwag_tests::life::parts::Parts;
use futures_util::future::join;

use super::cluster::with_extensions;

struct Orders(Parts);

#[service(name = "orders")]
impl Orders {
    #[method(name = "put")]
    async fn put(&self, key: String) -> Result<(), Status> {
        self.0.documents.put(key, "1", Consistency::Quorum).await?;
        Ok(())
    }

    #[method(name = "get")]
    async fn get(&self, key: String) -> Result<(), Status> {
        self.0.documents.get(key, Consistency::Quorum).await?;
        Ok(())
    }

    #[method(name = "announce")]
    async fn announce(&self) -> Result<(), Status> {
        self.0.registry.set("open", "yes")?;
        Ok(self.0.registry.flush().await?)
    }

    #[method(name = "route")]
    async fn route(&self) -> Result<(), Status> {
        let slots = self.0.leases.observe("nobody's", 1)?;
        OrdersClient(slots.client("a")).get("a".into()).await.map(drop)
    }

    #[method(name = "forward")]
    async fn forward(&self, cx: &Context) -> Result<(), Status> {
        OrdersClient(cx.client(1).without_timeout()).get("a".into()).await.map(drop)
    }
}

fn is_outage<T>(result: Result<T, Status>) -> bool {
    let status = result.err().expect("it fails");
    assert!(status.code == Code::AppError && status.may_have_run(), "{status}");
    status.is_outage()
}

#[test]
fn a_caller_tells_an_outage_from_a_bad_request() {
    check(0..1, |world| async move {
        let (nodes, parts) = with_extensions(&world, 3, Duration::ZERO).await;
        nodes[0].add_service(Orders(parts.get(0).expect("it runs"))).expect("added");
        let orders = OrdersClient(nodes[0].client(1).without_timeout());
        orders.put("a".into()).await.expect("it has a majority");

        // The others stay members, but answer no call.
        world.now_goes_wrong().links(Quality { no_streams: true, ..Quality::default() });
        world.run_for(millis(1)).await;
        let (put, announced) = join(orders.put("a".into()), orders.announce()).await;
        assert!(is_outage(put));
        assert!(is_outage(announced));
        assert!(is_outage(orders.get("a".into()).await));
        assert!(is_outage(orders.forward().await));
        assert!(orders.route().await.expect_err("no slot has a holder").is_outage());

        let too_long = "k".repeat(2_000);
        assert!(!is_outage(orders.put(too_long.clone()).await));
        assert!(!is_outage(orders.get(too_long).await));
    });
}

#[test]
fn only_the_errors_that_a_later_call_may_not_have_are_outages() {
    assert!(Status::from(LeasesError::Leaving).is_outage());
    assert!(Status::from(HandOverError::NoSuccessor).is_outage());
    assert!(Status::from(SetError::Closed).is_outage());
    assert!(!Status::from(LeasesError::TooManyNames).is_outage());
}
