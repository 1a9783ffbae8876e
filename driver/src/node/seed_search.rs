//! A guest's search among its seeds for a member that sends its view (`docs/protocol.md` §5.15.7).
//!
//! Lookups and dials overlap, as in Happy Eyeballs (RFC 8305), so a silent seed delays the others
//! only briefly. Views are fetched one at a time, because they would compete for a slow link.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use chinwag_core::__driver::guest::sources::Rank;
use chinwag_core::id::NodeId;
use chinwag_core::rng::Rng;

use crate::base::limits::FOLLOW_TIMEOUT;
use crate::base::runtime::{Alarm, Runtime};
use crate::life::seeds::Source;
use crate::node::sources::{self, Dialer, Offer, SourceError, within};
use crate::shared::Shared;

/// How long an attempt may stay unanswered before the next one starts beside it.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);

/// How long the search goes on after an answer from a seed that has not joined other members. It is
/// short, because that seed may be the only node that runs.
const BETTER_SEED_TIMEOUT: Duration = Duration::from_secs(2);

enum Attempt {
    LookUp(String, Source),
    Dial(SocketAddr),
}

enum Outcome {
    Resolved(Vec<SocketAddr>),
    Connected(SocketAddr, NodeId),
    Failed { target: String, why: SourceError },
}

impl Attempt {
    async fn run(self, runtime: &dyn Runtime, dialer: &Dialer<'_>) -> Outcome {
        match self {
            Self::LookUp(seed, source) => match sources::look_up(runtime, &seed, &source).await {
                Ok(addrs) => Outcome::Resolved(addrs),
                Err(why) => Outcome::Failed { target: seed, why },
            },
            Self::Dial(addr) => match within(runtime, FOLLOW_TIMEOUT, dialer.meet(addr)).await {
                Ok(member) => Outcome::Connected(addr, member),
                Err(why) => Outcome::Failed { target: addr.to_string(), why },
            },
        }
    }
}

/// Returns the offer of the first seed that has joined other members, or else the best offer.
/// Appends each failure to `tried`.
pub(super) async fn best_offer(
    shared: &Arc<Shared>,
    rng: &mut Rng,
    tried: &mut Vec<(String, SourceError)>,
) -> Option<Offer> {
    let runtime = &*shared.node.runtime;
    let dialer = Dialer::new(shared);
    let seeds = sources::seeds(shared, rng).into_iter();
    let mut waiting =
        VecDeque::from_iter(seeds.map(|(seed, source)| Attempt::LookUp(seed, source)));
    let mut running = Vec::new();

    // The search has a deadline only once it has an offer to fall back on.
    let mut best = None::<Offer>;
    let mut deadline = None;

    // Each pass starts one attempt, and waits until any attempt ends or the next is due.
    while deadline.is_none_or(|deadline| runtime.now().mono < deadline) {
        if let Some(attempt) = waiting.pop_front() {
            running.push(Box::pin(attempt.run(runtime, &dialer)));
        } else if running.is_empty() {
            break;
        }

        let next_start = runtime.now().mono + ATTEMPT_DELAY;
        let until = next_start.min(deadline.unwrap_or(next_start));
        match Alarm::new(runtime).race(until, first_finished(&mut running)).await {
            // A seed's addresses are dialled before further seeds are looked up.
            Some(Outcome::Resolved(mut addrs)) => {
                sources::rotate(rng, &mut addrs);
                waiting = addrs.into_iter().map(Attempt::Dial).chain(waiting).collect();
            }
            // The other attempts are not polled while this view is fetched.
            Some(Outcome::Connected(addr, member)) => {
                match within(runtime, FOLLOW_TIMEOUT, Offer::of(shared, member)).await {
                    Ok(offer) if offer.candidate.rank() == Rank::Joined => return Some(offer),
                    Ok(offer) => {
                        // This seed is alone, joining or cut off, so a better one may follow.
                        best = Some(better_offer(best, offer));
                        deadline.get_or_insert(runtime.now().mono + BETTER_SEED_TIMEOUT);
                    }
                    Err(why) => tried.push((addr.to_string(), why)),
                }
            }
            Some(Outcome::Failed { target, why }) => tried.push((target, why)),
            None => {}
        }
    }
    best
}

/// Returns the offer with the better rank, or the `earlier` one if both are equal.
fn better_offer(earlier: Option<Offer>, later: Offer) -> Offer {
    match earlier {
        Some(earlier) if earlier.candidate.rank() <= later.candidate.rank() => earlier,
        _ => later,
    }
}

/// Waits until one of `futures` finishes, and removes it.
async fn first_finished<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|cx| {
        for index in 0..futures.len() {
            if let Poll::Ready(output) = futures[index].as_mut().poll(cx) {
                drop(futures.remove(index));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}
