//! [`Interceptor`]: hooks that observe, change or refuse every call, at the caller or the handler.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use chinwag_core::id::NodeId;
use chinwag_core::rpc::{Code, Headers, Status};
use chinwag_core::time::Instant;
use tracing::Span;

use crate::base::caught_panic::record_caught_panic;
use crate::base::proof::Proof;
use crate::base::runtime::Runtime;
use crate::base::sync::lock;
use crate::stats::counters::Role;
use crate::stats::trace::{self, Parent, TraceContext, TraceIds};

/// Hooks that run before and after every call, for authentication, metrics or custom context.
///
/// Interceptors nest: the first one added sees a call first, and its end last. On an outbound call
/// they wrap the whole call, including the wait for a connection. On an inbound call they wrap the
/// handler, and run in the handler's task.
///
/// In this program, one interceptor sends a token. Another checks it, and tells the handler who is
/// calling:
///
/// ```
/// use chinwag::server::{CallInfo, Interceptor};
/// use chinwag::{Code, Context, Status, service};
///
/// /// Sends a token with each call.
/// struct SendToken(&'static str);
///
/// impl Interceptor for SendToken {
///     fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
///         Ok(call.headers_mut().set("token", self.0.as_bytes())?)
///     }
/// }
///
/// /// Refuses calls without a known token. Its function returns the user who has a token.
/// struct Authenticate(fn(&[u8]) -> Option<&'static str>);
///
/// impl Interceptor for Authenticate {
///     fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
///         let Some(user) = call.headers().get("token").and_then(self.0) else {
///             return Err(Status::new(Code::PermissionDenied, "the token is missing or unknown"));
///         };
///         call.headers_mut().remove("token"); // no handler needs it
///         Ok(call.headers_mut().set("user", user.as_bytes())?)
///     }
/// }
///
/// struct Account;
///
/// #[service(name = "account")]
/// impl Account {
///     #[method(name = "user")]
///     async fn user(&self, cx: &Context) -> String {
///         String::from_utf8_lossy(cx.headers().get("user").unwrap_or_default()).into()
///     }
/// }
///
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     use chinwag::server::Role;
///     use chinwag::tokio::Node;
///
///     let users = Authenticate(|token| (token == b"7f3a").then_some("ada"));
///     let builder = Node::builder(1, "127.0.0.1:0".parse()?).interceptor(Role::Inbound, users);
///     let node = builder.interceptor(Role::Outbound, SendToken("7f3a")).start().await?;
///     node.add_service(Account)?;
///
///     let forged = node.client(1).header("user", b"root")?;
///     assert_eq!(*AccountClient(forged).user().await?, *"ada");
///     Ok(())
/// }
/// ```
///
/// - Every caller needs a token, because interceptors also see the calls of extensions, and a
///   guest's call for the member list. So give `SendToken` to each node and guest before any node
///   checks tokens. A guest's builder takes it without a `Role`.
/// - Nested calls do not inherit these headers. They carry the token of the node that makes them.
/// - Headers are encrypted only if the cluster has a secret. A real check should also compare
///   tokens in constant time.
pub trait Interceptor: Send + Sync + 'static {
    /// Returns the span in which the call or its handler runs, in place of chinwag's own. It is
    /// asked before any `before`, and the first interceptor that returns a span decides.
    ///
    /// The span has not been entered yet, so a tracing system such as OpenTelemetry can still give
    /// it the parent in an inbound call's headers, or write its id into those of an outbound one.
    /// If the span has a field `status`, a failure's code is recorded there. See the example
    /// `opentelemetry`.
    fn span(&self, call: &mut CallInfo) -> Option<Span> {
        let _ = call;
        None
    }

    /// Runs before the call. An error ends the call: nothing is sent (outbound) or no handler runs
    /// (inbound), and the caller's status says so. To refuse a caller, return
    /// [`Code::PermissionDenied`], which no client retries.
    ///
    /// # Errors
    /// The status that the call ends with.
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        let _ = call;
        Ok(())
    }

    /// Runs after the call, exactly once for each `before` that returned `Ok`, however the call
    /// ended. The result is [`Code::Cancelled`] if the call's future was dropped. For an outbound
    /// one-way message, it runs when the message is queued.
    fn after(&self, call: &CallInfo, result: Result<(), &Status>, took: Duration) {
        let _ = (call, result, took);
    }
}

/// The description of a call that an [`Interceptor`] can read and change.
#[derive(Clone, Debug)]
pub struct CallInfo {
    pub(crate) role: Role,
    pub(crate) service: &'static str,
    pub(crate) method: &'static str,
    pub(crate) peer: NodeId,
    pub(crate) is_guest: bool,
    pub(crate) proof: Proof,
    pub(crate) is_one_way: bool,
    pub(crate) headers: Headers,
    pub(crate) deadline: Option<Instant>,
}

impl CallInfo {
    /// Returns the side of the call that this node is on.
    pub fn role(&self) -> Role {
        self.role
    }

    /// Returns the name of the service.
    pub fn service(&self) -> &'static str {
        self.service
    }

    /// Returns the name of the method.
    pub fn method(&self) -> &'static str {
        self.method
    }

    /// Returns the id of the node at the other end. For an inbound call, it is the id that the
    /// caller claims, unless [`proof`](Self::proof) is a certificate.
    pub fn peer(&self) -> NodeId {
        self.peer
    }

    /// Returns whether the caller is a [`Guest`](crate::Guest) rather than a member. This is the
    /// caller's own claim, except that it is always `true` with a guest's certificate.
    pub fn is_guest(&self) -> bool {
        self.is_guest
    }

    /// Returns the credentials with which the caller has authenticated. For an outbound call, they
    /// are the best that this node has.
    pub fn proof(&self) -> Proof {
        self.proof
    }

    /// Returns whether this is a one-way message, which gets no answer.
    pub fn is_one_way(&self) -> bool {
        self.is_one_way
    }

    /// Returns the request's headers.
    pub fn headers(&self) -> &Headers {
        &self.headers
    }

    /// Returns the request's headers for editing. Changes are sent (outbound), or seen by the
    /// handler (inbound).
    pub fn headers_mut(&mut self) -> &mut Headers {
        &mut self.headers
    }

    /// Returns the call's deadline on the runtime's monotonic clock, if it has one.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Moves the call's deadline to `deadline`, unless it is already earlier. On an inbound call,
    /// the handler sees the new deadline and its nested calls obey it, but the handler is not
    /// stopped. An outbound one-way message ignores it.
    pub fn shorten(&mut self, deadline: Instant) {
        self.deadline = Some(self.deadline.map_or(deadline, |old| old.min(deadline)));
    }
}

type List = Vec<Arc<dyn Interceptor>>;

/// A node's interceptors for either inbound or outbound calls. It also opens those calls' tracing
/// spans.
pub(crate) struct Chain {
    role: Role,
    /// Whether `list` has an interceptor. Without any, this flag is all that a call has to read.
    has_any: AtomicBool,
    list: ArcSwapOption<List>,
    writer: Mutex<()>,
    ids: Arc<TraceIds>,
    runtime: Arc<dyn Runtime>,
}

/// The headers, deadline and trace context of a call after its interceptors have run.
pub(crate) struct Passed {
    pub(crate) headers: Headers,
    pub(crate) deadline: Option<Instant>,
    /// The trace context: the handler's for an inbound call, and the one to send for an outbound.
    pub(crate) trace: Option<TraceContext>,
}

impl Chain {
    pub(crate) fn new(role: Role, ids: Arc<TraceIds>, runtime: Arc<dyn Runtime>) -> Self {
        let has_any = AtomicBool::new(false);
        let list = ArcSwapOption::default();
        Self { role, has_any, list, writer: Mutex::default(), ids, runtime }
    }

    pub(crate) fn add(&self, interceptor: Arc<dyn Interceptor>) {
        // Dropping an interceptor runs user code, so drop the old list after the lock is released.
        let _replaced = {
            let _writer = lock(&self.writer);
            let mut list = self.list.load().as_deref().cloned().unwrap_or_default();
            list.push(interceptor);
            let replaced = self.list.swap(Some(Arc::new(list)));
            self.has_any.store(true, Ordering::Release);
            replaced
        };
    }

    /// Returns whether a call must go through [`enter`](Chain::enter): there are interceptors, call
    /// spans are enabled, or the call belongs to the trace `parent`.
    pub(crate) fn is_watched(&self, parent: Option<&Parent>) -> bool {
        self.has_any.load(Ordering::Acquire) || parent.is_some() || trace::is_wanted()
    }

    /// Runs every interceptor's `before` on `call`, which began at `begun`, and opens its span.
    /// Returns the guard that reports the call's end, and the resulting headers and deadline.
    /// `parent` is the parent span of an outbound call. An inbound call has its parent in its
    /// headers.
    ///
    /// # Errors
    /// The status of the first interceptor that refused. It says that no handler has run.
    pub(crate) fn enter(
        &self,
        begun: Instant,
        mut call: CallInfo,
        parent: Option<TraceContext>,
    ) -> Result<(Entered, Passed), Status> {
        let list = self.list.load_full();
        // The first span that an interceptor returns takes the place of chinwag's own.
        let custom_span = list
            .as_ref()
            .and_then(|list| list.iter().find_map(|interceptor| interceptor.span(&mut call)));

        match self.role {
            // Run the interceptors first: one of them may set the trace header.
            Role::Outbound => {
                let refused = |status: Status| {
                    Status::unsent(status.code, &status.message)
                        .with_headers(status.headers().clone())
                };
                let span = custom_span.clone().unwrap_or_else(Span::none);
                let mut entered = self.pass(begun, call, list, span).map_err(refused)?;

                let CallInfo { service, method, peer, deadline, .. } = entered.call;
                let headers = entered.call.headers.clone();
                let names = (service, method, peer);
                let (span, trace) = match custom_span {
                    Some(span) => (span, parent),
                    None => trace::call_span(&self.ids, parent, &headers, names),
                };
                entered.span = span;
                Ok((entered, Passed { headers, deadline, trace }))
            }
            // Open the span first, so that the interceptors' log lines belong to it.
            Role::Inbound => {
                let refused = |status: Status| {
                    Status::never_ran(status.code, &status.message)
                        .with_headers(status.headers().clone())
                };
                let names = (call.service, call.method, call.peer);
                let (span, trace) = match custom_span {
                    Some(span) => (span, TraceContext::of(&call.headers)),
                    None => trace::handler_span(&self.ids, &call.headers, names),
                };

                let entered = self.pass(begun, call, list, span).map_err(refused)?;
                let headers = entered.call.headers.clone();
                let deadline = entered.call.deadline;
                Ok((entered, Passed { headers, deadline, trace }))
            }
        }
    }

    /// Runs each interceptor's `before` within `span`, in order, and stops at the first refusal.
    fn pass(
        &self,
        begun: Instant,
        call: CallInfo,
        list: Option<Arc<List>>,
        span: Span,
    ) -> Result<Entered, Status> {
        let _in_span = span.clone().entered();
        let runtime = self.runtime.clone();
        let mut entered = Entered { runtime, begun, call, list, passed: 0, span };

        while let Some(next) = entered.list.as_ref().and_then(|list| list.get(entered.passed)) {
            if let Err(status) = next.before(&mut entered.call) {
                // The interceptors that have let the call pass are still owed their `after`.
                let at = entered.runtime.now().mono;
                entered.finish(Err(&status), at);
                return Err(status);
            }
            entered.passed += 1;
        }
        Ok(entered)
    }
}

impl fmt::Debug for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Chain({})", self.list.load().as_ref().map_or(0, |list| list.len()))
    }
}

/// A guard for a call that has passed its interceptors, which reports the call's end to them.
/// Dropping it before [`Entered::finish`] reports `Cancelled`, or `Internal` in a handler's panic.
pub(crate) struct Entered {
    runtime: Arc<dyn Runtime>,
    begun: Instant,
    call: CallInfo,
    /// The interceptors to notify of the end. `None` if there are none, or once they are notified.
    list: Option<Arc<List>>,
    /// The number of interceptors, from the start of `list`, whose `before` has succeeded.
    passed: usize,
    span: Span,
}

impl Entered {
    /// Returns the call's headers as the interceptors have left them.
    pub(crate) fn headers(&self) -> &Headers {
        &self.call.headers
    }

    /// Returns the call's tracing span, in which the call's work should run.
    pub(crate) fn span(&self) -> &Span {
        &self.span
    }

    /// Reports the call's `result` to its span, and to the interceptors that it passed, in reverse
    /// order.
    pub(crate) fn finish(&mut self, result: Result<(), &Status>, at: Instant) {
        if let Err(status) = result {
            self.span.record("status", tracing::field::debug(status.code));
        }
        // There is no list if the call has no interceptors, or has already finished.
        let Some(list) = self.list.take() else { return };
        let took = at.since(self.begun);
        let report = || {
            let passed = list[..self.passed].iter().rev();
            passed.for_each(|passed| passed.after(&self.call, result, took));
        };
        self.span.in_scope(report);
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        let has_panicked = self.call.role == Role::Inbound && std::thread::panicking();
        if self.list.is_some() || has_panicked {
            let code = if has_panicked { Code::Internal } else { Code::Cancelled };
            let status = Status::new(code, "");
            let at = self.runtime.now().mono;
            // A handler's panic may be unwinding now, and a second panic would abort the process.
            if catch_unwind(AssertUnwindSafe(|| self.finish(Err(&status), at))).is_err() {
                record_caught_panic();
                tracing::error!(
                    target: "chinwag::call",
                    "an interceptor panicked while its call was dropped"
                );
            }
        }
    }
}
