//! The task that ends a node's subscriptions at a leave, or when their keys move
//! (`docs/protocol.md` §5.17). It runs only while the node has any.
//!
//! A *rival* of a subscription is a member that a new call with its key would try instead of the
//! subscription's member. The view cannot show whether a rival would take that call, so the task
//! asks it with a [check](crate::balance::owner_checks).

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use chinwag_core::__driver::drain::Phase;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{GoneMember, Snapshot, State};
use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::{Picks, Topology};
use chinwag_core::time::Instant;

use crate::balance::balancer::CHECK_INTERVAL;
use crate::balance::owner_checks::{Check, OwnerVerdict, Question, ROUND};
use crate::base::runtime::Alarm;
use crate::base::sync::{first_of, lock};
use crate::call::balanced::check_method;
use crate::call::target::Target;
use crate::life::guards::Leaving;
use crate::life::owned_task::OwnedTask;
use crate::link::subscriptions::{KeyRoute, OpenSubscription};
use crate::shared::{Shared, SharedRef};

/// Reviews all subscriptions in each round, and whenever the view, the leave or a verdict changes.
pub(super) async fn run(shared: SharedRef) {
    let subscriptions = &shared.subscriptions;
    let runtime = &*shared.node.runtime;
    let mut watch = shared.view.watch();
    let mut leaving = Some(Leaving::new(&shared.node.life, Phase::Announced));
    let mut alarm = Alarm::new(runtime);
    let mut round_ends_at = runtime.now().mono + ROUND;

    poll_fn(|cx| {
        // Register for all changes before the review, so that none is missed.
        subscriptions.task_waker.begin(cx.waker());
        while watch.poll_published(cx) == Poll::Ready(true) {}
        leaving.take_if(|leaving| Pin::new(leaving).poll(cx).is_ready());

        while alarm.poll(cx, Some(round_ends_at)).is_ready() {
            let now = runtime.now().mono;
            lock(&subscriptions.checks).begin_round(now);
            if subscriptions.release_task() {
                return Poll::Ready(());
            }
            round_ends_at = now + ROUND;
        }

        // A group's condition may panic, and the subscriptions would then silently go deaf.
        shared.close_on_panic(|| review_all(&shared));
        Poll::Pending
    })
    .await;
}

/// Ends the subscriptions that must end, and starts the checks that the others need.
fn review_all(shared: &SharedRef) {
    let view = shared.view.members();
    let review = Review { shared, view: &view, now: shared.node.runtime.now().mono };
    for (number, open) in shared.subscriptions.all() {
        if let Some(why) = review.reason_to_end(&open) {
            let why = format!("the subscription has ended, because {why}");
            open.end.cancel(Status::new(Code::Unavailable, why).having_run());
            shared.subscriptions.remove(number);
        }
    }

    let checks = lock(&shared.subscriptions.checks).take_unsent();
    for check in checks {
        OwnedTask::spawn(&shared.node, Box::pin(send(shared.clone(), check)));
    }
}

/// Sends `check`, and records its verdict. Gives up at this node's announcement, because the leave
/// would wait for the request.
async fn send(shared: SharedRef, check: Check) {
    let Question { member, service, method, .. } = check.question;
    let deadline = shared.node.runtime.now().mono + CHECK_INTERVAL;
    let target = Target::new(shared.clone(), member, shared.next_caller());
    let target = Target { is_balanced: true, ..target };

    let announced = async {
        Leaving::new(&shared.node.life, Phase::Announced).await;
        OwnerVerdict::Unknown
    };
    let asking =
        async { OwnerVerdict::of(&check_method(&target, service, method, Some(deadline)).await) };
    let verdict = first_of(announced, asking).await;

    let is_news = lock(&shared.subscriptions.checks).handle_verdict(check, verdict);
    if is_news {
        shared.subscriptions.task_waker.wake();
    }
}

/// One pass over the subscriptions.
struct Review<'a> {
    shared: &'a Shared,
    view: &'a Snapshot,
    now: Instant,
}

impl Review<'_> {
    /// Returns why `open` must end, or `None` if it goes on.
    fn reason_to_end(&self, open: &OpenSubscription) -> Option<String> {
        if self.shared.node.life.leave.has_reached(Phase::Announced) {
            return Some("this node is leaving".to_owned());
        }
        // The member ends the call itself only if its own program declares the subscription.
        if self.has_member_left(open) {
            return Some("the called node is leaving".to_owned());
        }

        let key = open.key.as_ref()?;
        // The key stays, but the subscriber must learn that its values may be outdated.
        if self.verdict(open, open.member) == Some(OwnerVerdict::RefusesMethod) {
            return Some("a condition that it needs is unmet on the key's owner".to_owned());
        }

        let rivals = self.rivals(open, key);
        let owner = rivals.iter().find(|rival| self.would_take_call(open, **rival))?;
        Some(format!("its key has moved to node {owner}"))
    }

    fn has_member_left(&self, open: &OpenSubscription) -> bool {
        let is_its_leave = |GoneMember { member, .. }: &GoneMember| {
            let is_its_run = member.id == open.member && Some(member.epoch) == open.epoch;
            is_its_run && member.state == State::Left
        };
        self.view.get(open.member).is_none() && self.view.gone().iter().any(is_its_leave)
    }

    /// Returns the rivals of `open`, in the order of their rank.
    fn rivals(&self, open: &OpenSubscription, key: &KeyRoute) -> Picks {
        let members = (key.members)();
        let is_passed_over = self.is_passed_over(open);

        // Most subscriptions are with the first owner, and need no whole ranking.
        if !is_passed_over && first_owners(key, &members, 1).contains(&open.member) {
            return Picks::new();
        }

        let count = members.len() + usize::from(members.has_local());
        let ranking = first_owners(key, &members, count);
        let ranked = ranking.iter().copied();
        if is_passed_over {
            ranked.filter(|member| *member != open.member).collect()
        } else {
            ranked.take_while(|member| *member != open.member).collect()
        }
    }

    /// Returns whether a new call would pass over the member of `open`. An overload does not count,
    /// because the moves of its subscriptions would add to the load.
    fn is_passed_over(&self, open: &OpenSubscription) -> bool {
        let verdict = self.verdict(open, open.member);
        matches!(verdict, Some(OwnerVerdict::Lacks | OwnerVerdict::Unavailable))
            || self.is_silent(open.member)
    }

    fn would_take_call(&self, open: &OpenSubscription, rival: NodeId) -> bool {
        matches!(self.verdict(open, rival), Some(OwnerVerdict::Takes | OwnerVerdict::RefusesMethod))
            && !self.is_silent(rival)
    }

    /// Returns the latest verdict on the method of `open` at `member`. One from before the opening
    /// does not count, because the opening has found the owner more recently.
    fn verdict(&self, open: &OpenSubscription, member: NodeId) -> Option<OwnerVerdict> {
        let epoch = self.view.get(member)?.epoch;
        let question = Question { member, epoch, service: open.service, method: open.method };
        lock(&self.shared.subscriptions.checks).verdict(self.now, question, open.opened_at)
    }

    fn is_silent(&self, member: NodeId) -> bool {
        self.shared.links.routes().is_silent(member)
    }
}

/// Returns the first `count` owners of `key`, or none if `members` are too few.
fn first_owners(key: &KeyRoute, members: &Topology, count: usize) -> Picks {
    let mut owners = Picks::new();
    let _too_few = key.ranking.owners(members, count, &mut owners);
    owners
}
