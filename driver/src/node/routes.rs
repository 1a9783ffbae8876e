//! The HTTP routes for health checks and metrics, for any server.

use std::fmt::Display;

use crate::node::handle::Node;
use crate::stats::openmetrics::{OPENMETRICS_END, OPENMETRICS_TYPE};

/// # Health checks over HTTP
impl Node {
    /// Returns the response to a request for `path`, or `None` if it is not one of these routes. A
    /// query string is ignored.
    ///
    /// | path | status 200, and not 503, if | body |
    /// |---|---|---|
    /// | `/live` | [`health().is_live()`](crate::monitoring::Health::is_live) | the health |
    /// | `/health` | [`health().is_ready()`](crate::monitoring::Health::is_ready) | the health |
    /// | `/ready` | [`readiness().is_ready()`](crate::monitoring::Readiness::is_ready) | `ready`, or all reasons |
    /// | `/metrics` | always | [`Node::stats`], for Prometheus |
    ///
    /// Call it from your HTTP server. If you have none, use `serve_http`, of the feature `http`.
    pub fn http_response(&self, path: &str) -> Option<HttpResponse> {
        let health = self.health();
        match path.split('?').next()? {
            "/live" => Some(HttpResponse::check(health.is_live(), &health)),
            "/health" => Some(HttpResponse::check(health.is_ready(), &health)),
            "/ready" => {
                let readiness = self.readiness();
                Some(HttpResponse::check(readiness.is_ready(), &readiness))
            }
            "/metrics" => {
                let mut body = String::new();
                self.stats().to_openmetrics(&mut body);
                body.push_str(OPENMETRICS_END);
                Some(HttpResponse { status: 200, content_type: OPENMETRICS_TYPE, body })
            }
            _ => None,
        }
    }
}

/// The result of [`Node::http_response`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpResponse {
    /// The HTTP status code.
    pub status: u16,
    /// The value of the header `Content-Type`.
    pub content_type: &'static str,
    /// The body, which ends with a line break.
    pub body: String,
}

impl HttpResponse {
    fn check(passes: bool, reason: &dyn Display) -> Self {
        Self::line(if passes { 200 } else { 503 }, reason)
    }

    pub(super) fn line(status: u16, text: &dyn Display) -> Self {
        Self { status, content_type: "text/plain; charset=utf-8", body: format!("{text}\n") }
    }
}
