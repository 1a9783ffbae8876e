//! [`search`]: asks the competing nodes which of them hold some slots.
//!
//! Only a node that says so counts as a holder. The member list and the hints of other nodes only
//! choose the nodes that are asked, because both can be out of date for many seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag::client::CallOptions;
use chinwag::protocol::time::Instant;
use chinwag::{Code, NodeId, Status};
use futures_util::future::join_all;

use crate::route::Router;
use crate::service::{AskHints, AskHoldings, Holding, Voting};

/// The most rounds of questions in one search: to the first node, to the nodes that it or the
/// member list suggests, and to those that they suggest.
const ROUNDS_MAX: usize = 3;

/// The least time for which an answer is awaited. With a short term, a guest can be further from a
/// holder than the voters may be.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// A node that has said that it holds a slot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct KnownHolder {
    pub(crate) id: NodeId,
    /// The token of its lease. A node of release 0.2.0 does not tell it.
    pub(crate) token: Option<u64>,
}

/// The result of one search.
pub(crate) struct Findings {
    /// The time before the first question.
    pub(crate) began: Instant,
    /// The failure of the question to the first node, if that has not answered.
    pub(crate) failure: Option<Status>,
    /// The holders that were found, by slot.
    pub(crate) holders: BTreeMap<u32, KnownHolder>,
}

impl Findings {
    /// Returns whether nothing at all has come from the first node. A refusal is a sign of life.
    pub(crate) fn is_silent(&self) -> bool {
        self.failure.as_ref().is_some_and(|status| status.code == Code::DeadlineExceeded)
    }
}

/// One node's answer about one slot.
enum Claim {
    /// It holds the slot, under this token if it tells that.
    Holds(Option<u64>),
    /// It does not hold the slot, and may name a node that could.
    Lacks(Option<NodeId>),
}

/// Looks for the holders of `slots` until `deadline`. Asks `first`, and other nodes only about the
/// slots that it does not claim.
pub(crate) async fn search(
    router: &Router,
    first: NodeId,
    slots: Vec<u32>,
    deadline: Instant,
) -> Findings {
    let began = router.runtime().now().mono;
    let mut findings = Findings { began, failure: None, holders: BTreeMap::new() };
    let mut asked = BTreeSet::from_iter(slots.iter().map(|slot| (first, *slot)));
    let mut questions = BTreeMap::from([(first, slots)]);

    for _ in 0..ROUNDS_MAX {
        let mut calls = Vec::new();
        for (id, slots) in &questions {
            calls.push(ask(router, *id, slots, deadline));
        }
        let answers = join_all(calls).await;

        let mut unclaimed = Vec::new();
        for ((id, slots), answer) in questions.into_iter().zip(answers) {
            if id == first {
                findings.failure = answer.as_ref().err().cloned();
            }

            let mut claims = answer.unwrap_or_default().into_iter();
            for slot in slots {
                match claims.next().unwrap_or(Claim::Lacks(None)) {
                    Claim::Holds(token) => {
                        findings.holders.insert(slot, KnownHolder { id, token });
                    }
                    Claim::Lacks(hint) => unclaimed.push((slot, hint)),
                }
            }
        }

        unclaimed.retain(|(slot, _)| !findings.holders.contains_key(slot));
        questions = BTreeMap::new();
        for (slot, hint) in unclaimed {
            for id in router.likely_holders(slot, hint) {
                if asked.insert((id, slot)) {
                    questions.entry(id).or_default().push(slot);
                }
            }
        }
    }
    findings
}

/// Returns the claim of `peer` to each of `slots`.
async fn ask(
    router: &Router,
    peer: NodeId,
    slots: &[u32],
    deadline: Instant,
) -> Result<Vec<Claim>, Status> {
    // The question must not wait behind the calls whose fate depends on it.
    let timeout = (router.term().window() * 2).max(TIMEOUT_MIN);
    let options = CallOptions::new().timeout(timeout).until(deadline).urgent();
    let client = router.client::<Voting>(peer)?.with_options(options);

    let name = router.name().to_owned();
    let question = AskHoldings { name, count: router.count(), slots: slots.to_vec() };
    match client.call(&question).await {
        Ok(holdings) => {
            let holdings: Vec<Holding> = holdings.into_owned()?;
            return Ok(holdings.into_iter().map(Claim::of_holding).collect());
        }
        // A node of release 0.2.0 lacks the method.
        Err(status) if status.code == Code::UnknownMethod => {}
        Err(status) => return Err(status),
    }

    let AskHoldings { name, count, slots } = question;
    let hints: Vec<Option<NodeId>> =
        client.call(&AskHints { name, count, slots }).await?.into_owned()?;
    Ok(hints.into_iter().map(Claim::of_hint).collect())
}

impl Claim {
    fn of_holding(holding: Holding) -> Self {
        match holding {
            Holding::Held(token) => Self::Holds(Some(token)),
            Holding::NotHeld(hint) => Self::Lacks(hint),
        }
    }

    /// A node gives no hint if it holds the slot, or if it knows no other node that could.
    fn of_hint(hint: Option<NodeId>) -> Self {
        if hint.is_some() { Self::Lacks(hint) } else { Self::Holds(None) }
    }
}
