//! The operations that programs repeat in loops without looking at the result.

use std::time::Duration;

use chinwag::{Guest, Node};

use crate::probe::{Echo, Hang, PATIENCE, Probe};

const PERIOD: Duration = Duration::from_millis(20);

/// One kind of loop.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Loop {
    Sleep,
    Interval,
    Timeout,
    Call,
    Balanced,
    FanOut,
    FanOutCalls,
    Watch,
    WaitFor,
    GuestCall,
    GuestWatch,
}

impl Loop {
    /// The loops that wait for time.
    pub(crate) const ON_TIMERS: [Self; 3] = [Self::Sleep, Self::Interval, Self::Timeout];
    /// The loops whose operation returns immediately once the node has ended.
    pub(crate) const ON_NODES: [Self; 8] = [
        Self::Call,
        Self::Balanced,
        Self::FanOut,
        Self::FanOutCalls,
        Self::Watch,
        Self::WaitFor,
        Self::GuestCall,
        Self::GuestWatch,
    ];

    /// Repeats the operation while `goes_on`. Each operation waits while the cluster runs.
    pub(crate) async fn run(self, node: &Node, guest: &Guest, mut goes_on: impl FnMut() -> bool) {
        let runtime = node.runtime();
        let mut interval = runtime.sleep(PERIOD);
        while goes_on() {
            match self {
                Self::Sleep => node.sleep(PERIOD).await,
                Self::Interval => {
                    (&mut interval).await;
                    interval.reset(runtime.now().mono + PERIOD);
                }
                Self::Timeout => _ = runtime.timeout(PERIOD, std::future::pending::<()>()).await,
                Self::Call => _ = node.client::<Probe>(1).call(&Hang).await,
                Self::Balanced => _ = node.balanced::<Probe>().call(&Hang).await,
                Self::FanOut => {
                    _ = node.fan_out::<Probe>([1, 2]).first_and_cancel_rest(2, &Hang).await;
                }
                Self::FanOutCalls => {
                    let both = node.fan_out::<Probe>([1, 2]);
                    let mut calls = both.request::<Hang>(&Hang).begin().expect("encoded");
                    while calls.next().await.is_some() {}
                }
                Self::Watch => _ = node.watch().next().await,
                Self::WaitFor => _ = node.wait_for(|_| false, PATIENCE).await,
                Self::GuestCall => {
                    _ = guest.client::<Probe>(2).call(&Echo { text: String::new() }).await;
                }
                Self::GuestWatch => _ = guest.watch().next().await,
            }
        }
    }
}
