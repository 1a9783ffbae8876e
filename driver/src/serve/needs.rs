//! [`Conditional`]: a method that refuses calls while a condition that it needs is unmet
//! (`docs/protocol.md` §5.5.6).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use chinwag_core::id::fnv1a;
use chinwag_core::rpc::{Code, Fingerprint, MethodName, Status};

use crate::base::partial_outage;
use crate::base::runtime::BoxFuture;
use crate::health::condition::{Clearance, Conditions};
use crate::health::refusal::{Cause, is_start_refusal};
use crate::link::stream_halves::End;
use crate::message::answer::Answer;
use crate::message::member_fault;
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::limited::HandlerLimit;
use crate::serve::registry::{About, RegisteredMethod};
use crate::shared::{Shared, SharedRef};

/// The fingerprint of a request that only asks for a method (`docs/protocol.md` §5.5.8).
/// No handler has it.
pub(crate) const CHECK_FINGERPRINT: Fingerprint = Fingerprint::new(fnv1a(b"chinwag.method-check"));

/// A method, and the names of the conditions that it or its service needs.
pub(super) struct Conditional {
    pub(super) method: Arc<dyn RegisteredMethod>,
    pub(super) needs: Needs,
    /// The different needs of all methods of the service.
    pub(super) service_needs: Arc<BTreeSet<Needs>>,
    pub(super) clearance: Clearance,
}

/// The names of the conditions that a method needs.
pub(super) type Needs = Vec<&'static str>;

impl Conditional {
    /// Fails with the refusal that `request` gets now for an unmet condition.
    fn check(&self, conditions: &Conditions, request: &InboundRequest) -> Result<(), Status> {
        if request.is_one_way {
            conditions.check_one_way(&self.needs)
        } else {
            self.check_needs(conditions)
        }
    }

    /// Returns whether the node takes calls of any method of the service that can do without the
    /// `failed` part.
    fn serves_any_method(&self, conditions: &Conditions, failed: Option<&str>) -> bool {
        let is_spared = |needs: &Needs| failed.is_none_or(|part| !needs.contains(&part));
        self.service_needs.iter().any(|needs| is_spared(needs) && conditions.check(needs).is_ok())
    }
}

impl RegisteredMethod for Conditional {
    fn begin(
        self: Arc<Self>,
        shared: &SharedRef,
        caller: &Caller,
        request: InboundRequest,
        body: Bytes,
        end: Option<End>,
    ) -> BoxFuture<Answer> {
        let shared = shared.clone();
        let caller = *caller;

        // The future owns `self`, because a connection expects a handler to keep its method alive.
        Box::pin(async move {
            if !shared.conditions.are_clear(&self.needs, &self.clearance)
                && let Err(refusal) = self.check(&shared.conditions, &request)
            {
                return Answer::of_refusal(refusal);
            }

            let mut answer = self.method.clone().begin(&shared, &caller, request, body, end).await;
            // Balanced callers may retry an error due to this member (docs/protocol.md §5.5.7).
            if let Some(part) = member_fault::mark(&mut answer, &self.needs)
                && self.serves_any_method(&shared.conditions, Some(part))
            {
                partial_outage::mark(&mut answer.headers);
            }
            answer
        })
    }

    fn about(&self) -> &About {
        self.method.about()
    }

    fn needs(&self) -> &[&'static str] {
        &self.needs
    }

    fn check_needs(&self, conditions: &Conditions) -> Result<(), Status> {
        let Err(refusal) = conditions.check(&self.needs) else { return Ok(()) };

        // A node in its set-up owns no keys yet, even if some of its methods work.
        if Cause::of(&refusal) != Cause::SetUp && self.serves_any_method(conditions, None) {
            return Err(partial_outage::marked(refusal));
        }
        Err(refusal)
    }

    fn limit(&self) -> Option<&Arc<HandlerLimit>> {
        self.method.limit()
    }
}

/// Returns the answer to a request for which the registry has returned `error`. That is `error`,
/// unless the request is a check of a method whose node is starting. An upload would fail there.
/// The check of a subscription gets any refusal of a condition.
pub(crate) fn answer_check(shared: &Shared, name: MethodName<'_>, error: Status) -> Status {
    if name.fingerprint.get() != CHECK_FINGERPRINT.get() || error.code == Code::PermissionDenied {
        return error;
    }
    let Some(method) = shared.registry.named(name.service, name.method) else { return error };

    // A subscriber asks whether a new call would be refused (docs/protocol.md §5.17.4).
    let is_reported =
        |refusal: &Status| method.about().is_subscription || is_start_refusal(refusal);
    method.check_needs(&shared.conditions).err().filter(is_reported).unwrap_or(error)
}
