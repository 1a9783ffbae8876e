//! [`next_member`]: the loop that carries out the steps of [`Attempts`], for calls and streams.

use std::sync::Arc;
use std::time::Duration;

use chinwag_core::__driver::endpoint::Reach;
use chinwag_core::id::NodeId;
use chinwag_core::rpc::{Code, Status};
use chinwag_core::time::{Instant, Now};

use super::attempts::{Attempts, Step};
use super::chooser::Chooser;
use super::fitness::Fitness;
use super::inputs::{Accepts, Choice, Dials, Inputs, Record, Wanted};
use super::search::search;
use super::selection::{Selection, destination};
use crate::base::runtime::Alarm;
use crate::base::sync::lock;
use crate::call::observed::CallName;
use crate::call::outbound::OutboundRequest;
use crate::call::target::Target;
use crate::link::handle::Link;
use crate::shared::Shared;

/// Carries out steps until `request` can be sent, and returns the member to send it to.
///
/// # Errors
/// The error of the whole call.
pub(super) async fn next_member(
    attempts: &mut Attempts,
    chooser: &Chooser<'_>,
    target: &Target,
    request: &OutboundRequest,
) -> Result<NodeId, Status> {
    let shared = chooser.shared;
    loop {
        // The waits are boxed, so that these rare paths do not enlarge the future of every call.
        match poll(attempts, chooser) {
            Step::Send(member) => {
                count_retry(shared, attempts, member);
                return Ok(member);
            }
            Step::Check(member) => {
                count_retry(shared, attempts, member);
                match Box::pin(check(chooser, target, member, attempts.deadline())).await {
                    Ok(()) => return Ok(member),
                    Err(status) => attempts.handle_failure(member, status),
                }
            }
            Step::AwaitDial { member, until } => {
                if let Some(to) = destination(shared, member) {
                    Box::pin(shared.links.wait_for_dial(to, until)).await;
                }
            }
            Step::DialOthers => chooser.dial_others(),
            Step::Pause(until) => Alarm::new(&*shared.node.runtime).sleep(until).await,
            Step::GiveUp(status) => {
                if attempts.is_refused_subscription() {
                    chooser.candidates().note_no_server(chooser.now().mono);
                }

                // Yield now and then, so that a loop of failing calls does not block the thread.
                shared.node.quick_calls.extend().await;
                return Err(status.unwrap_or_else(|| no_member(shared, request)));
            }
        }
    }
}

/// Returns the next step, and starts the dials that precede it.
fn poll(attempts: &mut Attempts, chooser: &Chooser<'_>) -> Step {
    let now = chooser.now();
    let mut dials = Dials::new();
    let step = attempts.poll(now.mono, &NodeInputs { chooser, now }, &mut dials);
    chooser.dial(now, &dials);
    step
}

/// Counts and logs the attempt that begins at `member`, unless it is the first.
#[inline]
fn count_retry(shared: &Shared, attempts: &Attempts, member: NodeId) {
    if let Some(status) = attempts.last_failure() {
        shared.links.counters.retries.add(1);
        tracing::debug!(
            target: "chinwag::call",
            %member, status = status.to_string(), "the call is tried on another member"
        );
    }
}

/// Waits until an upload may begin, and makes sure that `member` has its method.
async fn check(
    chooser: &Chooser<'_>,
    target: &Target,
    member: NodeId,
    deadline: Option<Instant>,
) -> Result<(), Status> {
    let mut target = target.at(member);
    target.end_all_at(deadline);
    target.admit_stream().await?;
    chooser.confirm(&target, deadline).await
}

/// Reports and returns the error of a call that has had no member to try.
fn no_member(shared: &Shared, request: &OutboundRequest) -> Status {
    let life = &shared.node.life;
    let why = if life.is_closed() { life.why_closed() } else { "there is no other member" };
    let status = Status::unsent(Code::Unavailable, why);
    CallName::new(request, None).report_failure(&status);
    status
}

/// The inputs that a running node gives to one poll.
struct NodeInputs<'a> {
    chooser: &'a Chooser<'a>,
    now: Now,
}

impl NodeInputs<'_> {
    #[inline]
    fn with_selection<T>(&self, work: impl FnOnce(&Selection<'_>) -> T) -> T {
        self.chooser.with_selection(self.now, work)
    }
}

impl Inputs for NodeInputs<'_> {
    fn choose(
        &self,
        picked: Option<NodeId>,
        tried: &[NodeId],
        wanted: Wanted,
        dials: &mut Dials,
    ) -> Option<Choice> {
        self.with_selection(|selection| {
            let mut choice = search(selection, picked, tried, wanted, &mut |_, _| true, dials)?;
            if selection.is_connected(choice.member) {
                choice.member = selection.balance(choice.member, tried);
            }
            Some(choice)
        })
    }

    fn choose_if(
        &self,
        passed: &[NodeId],
        accepts: Accepts<'_>,
        dials: &mut Dials,
    ) -> Option<NodeId> {
        self.with_selection(|selection| {
            search(selection, None, passed, Wanted::Any, accepts, dials).map(|choice| choice.member)
        })
    }

    fn choose_elsewhere(
        &self,
        failed: &[NodeId],
        tried: &[NodeId],
        dials: &mut Dials,
    ) -> Option<NodeId> {
        self.with_selection(|selection| selection.choose_elsewhere(failed, tried, dials))
    }

    fn lacking_in_reverse(&self) -> Vec<NodeId> {
        self.with_selection(|selection| selection.lacking_in_reverse())
    }

    fn record(&self, member: NodeId) -> Option<Record> {
        let records = self.chooser.records()?;
        let age = records.age(self.now.mono, member)?;
        Some(Record { age, has_service: !records.of_whole_service().contains(member) })
    }

    fn no_server_at(&self) -> Option<Instant> {
        self.chooser.candidates().no_server_at()
    }

    fn is_silent(&self, member: NodeId) -> bool {
        self.with_selection(|selection| selection.fitness_at_best(member) == Fitness::Silent)
    }

    fn is_connected(&self, member: NodeId) -> bool {
        let shared = self.chooser.shared;
        shared.node.is_at(member) || shared.links.is_connected(member)
    }

    fn is_still_connected(&self, member: NodeId) -> bool {
        let shared = self.chooser.shared;
        let is_open = |link: Arc<Link>| link.peer().is_some() && !link.has_ended();
        shared.node.is_at(member) || shared.links.find(member).is_some_and(is_open)
    }

    fn reach(&self, member: NodeId) -> Option<Reach> {
        self.chooser.reach(self.now, member)
    }

    fn round_trip(&self, member: NodeId) -> Option<Duration> {
        let shared = self.chooser.shared;
        if shared.node.is_at(member) {
            return Some(Duration::ZERO);
        }
        shared.view.members().get(member)?.rtt
    }

    fn quickest_reply(&self) -> Option<Duration> {
        lock(&self.chooser.meter.balancers).main.quickest
    }

    fn take_retry(&self) -> bool {
        let is_affordable = self.chooser.retries.withdraw();
        if !is_affordable {
            self.chooser.shared.links.counters.retries_unaffordable.add(1);
        }
        is_affordable
    }

    fn seed(&self) -> u64 {
        self.chooser.shared.node.runtime.seed()
    }
}
