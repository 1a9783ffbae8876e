//! Keeps a node's record of the members that lack a method up to date (`docs/protocol.md` §5.5.8).
//!
//! A *check* is a request with a fingerprint that no handler has. A member of any release answers
//! `SchemaMismatch` if it has the method, and runs no interceptor or handler. While the member is
//! starting, it answers with the refusal that a call would get (§5.5.6).
//!
//! Real calls cannot replace checks: a node whose calls cannot be repeated would never return to a
//! member that it has met during that member's set-up.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use chinwag_core::__driver::drain::Phase;
use chinwag_core::id::NodeId;
use chinwag_core::rpc::{Code, Headers, MethodName, Status};
use chinwag_core::time::Instant;

use crate::balance::balancer::{CHECK_INTERVAL, LackingMethod, Missing, Refusal};
use crate::call::outbound::OutboundRequest;
use crate::call::sending::RemoteCall;
use crate::call::source::Source;
use crate::call::target::Target;
use crate::health::refusal::is_start_refusal;
use crate::life::owned_task::OwnedTask;
use crate::message::archive::Packed;
use crate::message::attachments::Attachments;
use crate::serve::needs::{CHECK_FINGERPRINT, answer_check};
use crate::shared::{Shared, SharedRef};

/// A method, and the member that was asked for it.
#[derive(Clone, Copy)]
pub(crate) struct Asked {
    pub(crate) member: NodeId,
    pub(crate) service: &'static str,
    pub(crate) method: &'static str,
    /// The start of the request.
    pub(crate) at: Instant,
}

impl Asked {
    /// Records what the end of a call shows about the member. `failure` is `None` after a reply.
    #[cold]
    pub(crate) fn note(self, shared: &Shared, failure: Option<&Status>) {
        let code = failure.map(|status| (status.code, status.may_have_run()));
        match code {
            Some((Code::UnknownService, false)) => self.insert(shared, Missing::Service),
            Some((Code::UnknownMethod, false)) => self.insert(shared, Missing::Method(self.method)),
            None | Some((Code::AppError | Code::SchemaMismatch | Code::PermissionDenied, _)) => {
                self.remove(shared);
            }
            // The member has the method, and must get its calls as soon as it has started.
            Some(_) if failure.is_some_and(is_start_refusal) => self.remove(shared),
            // The member may not have looked for the method.
            Some(_) => {}
        }
    }

    fn remove(self, shared: &Shared) {
        if let Some(lacking) = shared.balanced.of(self.service).lacking.of(self.method) {
            lacking.remove(self.member);
        }
    }

    fn insert(self, shared: &Shared, missing: Missing) {
        let view = shared.view.members();
        if let Some(member) = view.get(self.member) {
            let now = shared.node.runtime.now().mono;
            let refusal =
                Refusal { member: member.id, epoch: member.epoch, missing, asked_at: self.at };
            shared.balanced.of(self.service).lacking.insert(now, refusal);
        }
    }
}

/// Forgets the runs that have ended, and starts one check in the background if any is due.
#[cold]
pub(super) fn review(
    shared: &SharedRef,
    service: &'static str,
    called_method: &'static str,
    lacking: LackingMethod<'_>,
    now: Instant,
) {
    let view = shared.view.members();
    let epoch_of = |id| view.get(id).map(|member| member.epoch);
    shared.balanced.of(service).lacking.handle_view(view.version(), epoch_of);

    // A leave would wait for the check.
    if shared.node.life.has_reached_or_ended(Phase::Begun) {
        return;
    }
    if let Some((member, missing)) = lacking.poll_check(now) {
        let method = match missing {
            Missing::Service => called_method,
            Missing::Method(method) => method,
        };
        let target = Target::new(shared.clone(), member, shared.next_caller());
        let target = Target { is_balanced: true, ..target };
        let task = async move {
            _ = check(&target, service, method, Some(now + CHECK_INTERVAL)).await;
        };
        OwnedTask::spawn(&shared.node, Box::pin(task));
    }
}

/// Does a [`check`] of the peer of `target`, and of `others` at the same time. If the peer fails
/// it, the answers of the others are recorded before this returns.
///
/// # Errors
/// As [`check`], for the peer.
pub(super) async fn check_with_others(
    target: &Target,
    others: &[NodeId],
    service: &'static str,
    method: &'static str,
    deadline: Option<Instant>,
) -> Result<(), Status> {
    // A member that does not answer must leave the call time for a server that another check finds.
    let now = target.shared.node.runtime.now().mono;
    let half = deadline.map_or(CHECK_INTERVAL, |deadline| deadline.since(now) / 2);
    let until = now + CHECK_INTERVAL.min(half);

    let mut open = Vec::new();
    for member in others {
        let target = target.at(*member);
        open.push(Box::pin(async move { check(&target, service, method, Some(until)).await }));
    }

    let mut of_peer = pin!(check(target, service, method, deadline));
    let mut failure = None;
    poll_fn(|cx| {
        if failure.is_none() {
            match of_peer.as_mut().poll(cx) {
                Poll::Ready(Ok(())) => return Poll::Ready(()),
                Poll::Ready(Err(status)) => failure = Some(status),
                Poll::Pending => {}
            }
        }

        open.retain_mut(|other| other.as_mut().poll(cx).is_pending());
        if failure.is_some() && open.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    failure.map_or(Ok(()), Err)
}

/// Asks the peer of `target` for a method, and records the answer.
///
/// # Errors
/// The reason why the peer may not take a call of the method. It is marked as "never ran".
pub(in crate::call) async fn check(
    target: &Target,
    service: &'static str,
    method: &'static str,
    deadline: Option<Instant>,
) -> Result<(), Status> {
    let shared = &target.shared;
    let asked = Asked { member: target.peer, service, method, at: shared.node.runtime.now().mono };
    let name = MethodName { service, method, fingerprint: CHECK_FINGERPRINT };
    let failure = if shared.node.is_at(target.peer) {
        let found = shared.registry.find(name, shared.node.proof());
        found.err().map(|status| answer_check(shared, name, status))
    } else {
        send_empty(target, name, deadline).await
    };
    asked.note(shared, failure.as_ref());

    match failure {
        None => Ok(()),
        Some(status) if status.code == Code::SchemaMismatch => Ok(()),
        Some(status) if status.may_have_run() => {
            Err(Status::never_ran(status.code, status.message))
        }
        Some(status) => Err(status),
    }
}

/// Sends a check or a notice to another node, and returns the status of its answer. The request
/// passes no interceptor and no meter, because it is not one of the program's own calls.
pub(super) async fn send_empty(
    target: &Target,
    MethodName { service, method, fingerprint }: MethodName<'static>,
    deadline: Option<Instant>,
) -> Option<Status> {
    let request = OutboundRequest {
        service,
        method,
        fingerprint,
        headers: Headers::new(),
        body: Packed::EMPTY,
        attachments: Attachments::NONE,
        is_isolated: false,
    };
    let now = target.shared.node.runtime.now();
    let target = target.in_foreground();
    let (_, response) = RemoteCall::new(&target, now, Source::Kept(&request), deadline, None).await;
    response.failure()
}
