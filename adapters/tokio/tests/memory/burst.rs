//! A burst of calls leaves no memory behind, however it ends.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use chinwag_conformance::probe::PATIENCE;
use chinwag_conformance::tools::eventually;

use crate::common::{ALLOCATED, Flow, MIB, Ponder, alone, runtime, start};

const CALLS: usize = 100_000;

#[test]
#[ignore = "slow"]
fn a_hundred_thousand_calls_leave_little_behind() {
    alone(async {
        let (server, flow) = start(1, &[]).await;
        let (caller, _) = start(2, &[&server]).await;
        caller.wait_for(|view| view.live() == 2, PATIENCE).await.expect("it joins");
        let (client, ponder) = (caller.client::<Flow>(1), Ponder(String::new()));
        // One call stays open throughout, as a subscription would.
        let endless = client.clone().without_timeout();
        let staying = tokio::spawn(async move { endless.call(&Ponder(String::new())).await });
        flow.held.reaches(1).await;
        let before = ALLOCATED.current_usage();
        for is_dropped in [true, false] {
            let client =
                client.clone().timeout(Duration::from_secs(if is_dropped { 10 } else { 1 }));
            let mut calls: Vec<_> = (0..CALLS).map(|_| Box::pin(client.call(&ponder))).collect();
            poll_fn(|cx| {
                calls.retain_mut(|call| call.as_mut().poll(cx).is_pending());
                Poll::Ready(())
            })
            .await;
            assert_eq!(calls.len(), CALLS, "all of them wait");
            for call in calls {
                assert!(is_dropped || call.await.is_err());
            }
            eventually(&*runtime(), || ALLOCATED.current_usage() < before + 4 * MIB).await;
        }
        assert!(!staying.is_finished());
    });
}
