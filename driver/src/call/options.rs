//! [`CallOptions`]: the call settings that all kinds of client have in common.

use std::sync::Arc;
use std::time::Duration;

use chinwag_core::rpc::{Headers, HeadersError, Priority};
use chinwag_core::time::Instant;

use crate::stats::trace::{Parent, TraceContext};

/// The time limits, the headers, the class and the parent span of calls.
///
/// [`Client`](crate::Client), [`Balanced`](crate::Balanced), [`FanOut`](crate::client::FanOut) and
/// the client of a slot accept all options at once through `with_options`. They also have a method
/// of the same name for each option except [`urgent`](Self::urgent).
///
/// ```
/// # use std::time::Duration;
/// # use chinwag::client::CallOptions;
/// # use chinwag::error::HeadersError;
/// # use chinwag::{Node, Service};
/// # fn example<Cache: Service>(node: &Node) -> Result<(), HeadersError> {
/// let options = CallOptions::new().timeout(Duration::from_secs(1)).header("tenant", b"acme")?;
/// let one = node.client::<Cache>(2).with_options(options.clone());
/// let any = node.balanced::<Cache>().with_options(options);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
pub struct CallOptions {
    pub(crate) timeout: Timeout,
    pub(crate) deadline: Option<Instant>,
    pub(crate) headers: Headers,
    /// The parent span of the calls' tracing spans.
    pub(crate) trace: Option<Arc<Parent>>,
    pub(crate) class: CallClass,
}

/// The rank of a call among the others of its connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CallClass {
    #[default]
    Normal,
    Urgent,
    Background,
}

impl CallClass {
    /// Returns the priority on the connection. An urgent call differs only by its depth.
    #[inline]
    pub(crate) fn priority(self) -> Priority {
        match self {
            Self::Normal | Self::Urgent => Priority::Normal,
            Self::Background => Priority::Background,
        }
    }
}

/// The time limit of a call, counted from its start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Timeout {
    #[default]
    NodeDefault,
    After(Duration),
    Never,
}

impl CallOptions {
    /// Returns the defaults: the node's timeout, no deadline, no headers and no parent span.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets how long each call may take, including the time to connect and to wait for the peer's
    /// capacity. The limit is sent to the peer with the call. If a call has several attempts or
    /// goes to several members, they all share the one limit. Only the client of a slot gives it to
    /// each attempt. The default is the node's [`call_timeout`](crate::Builder::call_timeout).
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Timeout::After(timeout), ..self }
    }

    /// Lets calls wait until the peer answers or is gone. A deadline still applies.
    #[must_use]
    pub fn without_timeout(self) -> Self {
        Self { timeout: Timeout::Never, ..self }
    }

    /// Ends calls at `deadline`, or after their timeout if that is sooner. If several deadlines are
    /// set, the earliest applies.
    #[must_use]
    pub fn until(self, deadline: Instant) -> Self {
        Self { deadline: earliest(self.deadline, Some(deadline)), ..self }
    }

    /// Adds a header to each call.
    ///
    /// # Errors
    /// The key is empty, too long or has a value already, or all headers together have more than
    /// 32 KiB.
    pub fn header(mut self, key: &str, value: &[u8]) -> Result<Self, HeadersError> {
        self.headers.push(key, value)?;
        Ok(self)
    }

    /// Sets a header of each call, and replaces an earlier value of `key`.
    ///
    /// # Errors
    /// The key is empty or too long, or all headers together have more than 32 KiB.
    pub fn set_header(mut self, key: &str, value: &[u8]) -> Result<Self, HeadersError> {
        self.headers.set(key, value)?;
        Ok(self)
    }

    /// Makes the spans of the calls children of `parent`. The clients of a
    /// [`Context`](crate::Context) have the handler's span as their parent already.
    ///
    /// It has no effect if an interceptor supplies the spans, as in the example `opentelemetry`.
    #[must_use]
    pub fn traced(self, parent: TraceContext) -> Self {
        Self { trace: Some(self.parent_of(parent)), ..self }
    }

    /// Lets calls pass those that wait for room on their connection, by using the room that is
    /// reserved for deeply nested calls. Use it only for a small call whose handler calls nobody,
    /// such as a heartbeat: no room is reserved for calls that are nested in it. It replaces
    /// [`background`](Self::background).
    #[must_use]
    pub fn urgent(self) -> Self {
        Self { class: CallClass::Urgent, ..self }
    }

    /// Makes calls yield to the others of their connection, as repairs and backups should.
    ///
    /// While chunks or large messages of other calls wait, all background calls together get about
    /// an eighth of the link. Otherwise they get all of it. That holds in both directions. No
    /// other call waits behind them to begin.
    ///
    /// - Requests and replies of up to 8 KiB do not yield once they are sent, unlike small chunks.
    ///   So send small blocks as the chunks of a stream.
    /// - Background calls may use half of the peer's capacity for open calls and streams, and
    ///   further ones wait. If all open ones are streams without a timeout, a further one fails
    ///   after 2 s, so bound their number.
    /// - A running handler keeps its place under its service's `handlers_max`. Move long repairs to
    ///   another service, because they would otherwise use up that limit.
    /// - The class acts within one connection, and not on a link that several peers share.
    /// - It extends neither a deadline nor a leave. Choose a [`timeout`](Self::timeout) that allows
    ///   for an eighth of the link.
    /// - The calls of the handler do not inherit it, and one-way messages ignore it.
    ///
    /// It replaces [`urgent`](Self::urgent).
    #[must_use]
    pub fn background(self) -> Self {
        Self { class: CallClass::Background, ..self }
    }

    /// Returns the deadline that [`until`](Self::until) has set.
    pub const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Returns `new`, but with the earlier of the two deadlines, and with the parent span of `self`
    /// if `new` has none. A client's `with_options` does this, so that a handler's client keeps the
    /// deadline and span that it inherited.
    pub(crate) fn replaced_by(&self, new: Self) -> Self {
        let deadline = earliest(self.deadline, new.deadline);
        let trace = new.trace.map(|parent| self.parent_of(parent.context()));
        Self { deadline, trace: trace.or_else(|| self.trace.clone()), ..new }
    }

    fn parent_of(&self, context: TraceContext) -> Arc<Parent> {
        Arc::new(Parent::replacing(self.trace.as_deref(), context))
    }

    /// Returns the deadline of a call that begins at `now`: the earlier of its timeout's end and
    /// the configured deadline, or `None` if it has neither. `node_default` is the timeout to use
    /// if none was set.
    #[inline]
    pub(crate) fn ends_at(&self, now: Instant, node_default: Duration) -> Option<Instant> {
        let timeout = match self.timeout {
            Timeout::NodeDefault => node_default,
            Timeout::After(timeout) => timeout,
            Timeout::Never => return self.deadline,
        };
        earliest(self.deadline, Some(now + timeout))
    }
}

#[inline]
fn earliest(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}

/// Implements the option setters (`timeout`, `header` and so on) for a client type. They forward to
/// the [`CallOptions`] in its `target` field.
macro_rules! call_options {
    ($client:ident) => {
        impl<S> $client<S> {
            /// Replaces the timeout, the headers, `urgent` and `background` with those of
            /// `options`. Keeps the earlier of the two deadlines, and keeps the parent span unless
            /// `options` has one.
            #[must_use]
            pub fn with_options(mut self, options: crate::call::options::CallOptions) -> Self {
                self.target.options = self.target.options.replaced_by(options);
                self
            }

            /// Sets how long each call may take: see
            /// [`CallOptions::timeout`](crate::client::CallOptions::timeout).
            #[must_use]
            pub fn timeout(mut self, timeout: std::time::Duration) -> Self {
                self.target.options = self.target.options.timeout(timeout);
                self
            }

            /// Lets calls wait until the peer answers or is gone: see
            /// [`CallOptions::without_timeout`](crate::client::CallOptions::without_timeout).
            #[must_use]
            pub fn without_timeout(mut self) -> Self {
                self.target.options = self.target.options.without_timeout();
                self
            }

            /// Ends calls at `deadline` at the latest: see
            /// [`CallOptions::until`](crate::client::CallOptions::until).
            #[must_use]
            pub fn until(mut self, deadline: chinwag_core::time::Instant) -> Self {
                self.target.options = self.target.options.until(deadline);
                self
            }

            /// Makes calls yield to the others of their connection: see
            /// [`CallOptions::background`](crate::client::CallOptions::background).
            #[must_use]
            pub fn background(mut self) -> Self {
                self.target.options = self.target.options.background();
                self
            }

            /// Sets the parent span of the calls: see
            /// [`CallOptions::traced`](crate::client::CallOptions::traced).
            #[must_use]
            pub fn traced(mut self, parent: crate::stats::trace::TraceContext) -> Self {
                self.target.options = self.target.options.traced(parent);
                self
            }

            /// Adds a header to each call.
            ///
            /// # Errors
            /// As [`CallOptions::header`](crate::client::CallOptions::header).
            pub fn header(
                mut self,
                key: &str,
                value: &[u8],
            ) -> Result<Self, chinwag_core::rpc::HeadersError> {
                self.target.options = self.target.options.header(key, value)?;
                Ok(self)
            }

            /// Sets a header of each call, and replaces an earlier value of `key`.
            ///
            /// # Errors
            /// As [`CallOptions::set_header`](crate::client::CallOptions::set_header).
            pub fn set_header(
                mut self,
                key: &str,
                value: &[u8],
            ) -> Result<Self, chinwag_core::rpc::HeadersError> {
                self.target.options = self.target.options.set_header(key, value)?;
                Ok(self)
            }
        }
    };
}

pub(crate) use call_options;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_ends_at_the_earliest_of_its_limits() {
        let secs = Duration::from_secs;
        let new = CallOptions::new;
        let at = |seconds| Instant::ZERO + secs(seconds);
        for (options, end) in [
            (new(), Some(15)),
            (new().timeout(secs(7)), Some(17)),
            (new().without_timeout(), None),
            (new().until(at(99)), Some(15)),
            (new().until(at(99)).without_timeout(), Some(99)),
            (new().until(at(13)).until(at(11)).until(at(12)), Some(11)),
            // A nested call cannot outlive the call that its handler answers.
            (new().until(at(12)).replaced_by(new().without_timeout().until(at(99))), Some(12)),
            (new().timeout(secs(1)).replaced_by(new()), Some(15)),
        ] {
            assert_eq!(options.ends_at(at(10), secs(5)), end.map(at), "{options:?}");
        }
    }
}
