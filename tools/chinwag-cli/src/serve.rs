//! `serve`: the cluster on a local web page, live. The page is one file, which is part of this
//! program, and loads nothing from elsewhere.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use chinwag_admin::wire::ListEvents;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::commands::history;
use crate::output::{self, moment};
use crate::scene::{Scene, impatient, interrupted, observe};
use crate::session::{Failure, Session, reason};

const PAGE: &str = include_str!("serve/page.html");

/// The content security policy. It allows only inline content and requests to this server. The page
/// inserts data from members as text, never as HTML.
const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; \
                      connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'";

type Answer = Response<Full<Bytes>>;

struct Server {
    session: Session,
    scenes: watch::Receiver<Arc<Scene>>,
    /// Whether the server accepts requests from other hosts.
    is_open: bool,
}

pub(crate) async fn run(session: &Session, listen: SocketAddr) -> Result<(), Failure> {
    let listener = TcpListener::bind(listen).await;
    let listener = listener
        .map_err(|error| Failure::Refused(format!("cannot listen on {listen}: {error}")))?;
    let addr = listener.local_addr().map_err(Failure::System)?;
    let url = format!("http://{addr}/");
    match session.json {
        true => output::json(&json!({ "url": url }))?,
        false => output::line(&format!("the page is at {url}"))?,
    }
    let mut scenes = observe(session);
    let is_open = !addr.ip().is_loopback();
    let server = Arc::new(Server { session: impatient(session), scenes: scenes.clone(), is_open });
    let ended = async { while scenes.changed().await.is_ok() {} };
    tokio::select! {
        () = accept(listener, server) => Ok(()),
        () = ended => Err(Failure::Refused("the connection to the cluster has ended".into())),
        () = interrupted() => Ok(()),
    }
}

async fn accept(listener: TcpListener, server: Arc<Server>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // The process may be out of descriptors, so wait for some to be closed.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let server = server.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let server = server.clone();
            async move { Ok::<_, !>(server.answer(&request).await) }
        });
        let mut builder = http1::Builder::new();
        // The timer lets hyper disconnect clients that send no request.
        let connection =
            builder.timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
        tokio::spawn(async move { _ = connection.await });
    }
}

impl Server {
    async fn answer(&self, request: &Request<Incoming>) -> Answer {
        let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        if !host.is_some_and(|host| is_local(host, self.is_open)) {
            return text(StatusCode::FORBIDDEN, "ask for this page by its address\n");
        }
        if request.method() != Method::GET {
            return text(StatusCode::METHOD_NOT_ALLOWED, "this page is only read\n");
        }
        let path = request.uri().path();
        let query = request.uri().query().unwrap_or_default();
        match path {
            "/" => answer(StatusCode::OK, "text/html; charset=utf-8", PAGE),
            "/scene" => self.scene(query).await,
            _ => match path.strip_prefix("/why/").and_then(|id| id.parse().ok()) {
                Some(id) => self.why(id).await,
                None => text(StatusCode::NOT_FOUND, "there is no such page\n"),
            },
        }
    }

    /// Waits for a scene whose version differs from the query's `after=`, and returns it.
    async fn scene(&self, query: &str) -> Answer {
        let after = query.strip_prefix("after=").and_then(|version| version.parse().ok());
        let mut scenes = self.scenes.clone();
        // Version 0 is the empty initial scene.
        let next = scenes.wait_for(|scene| scene.version > 0 && Some(scene.version) != after);
        let Ok(scene) = next.await.map(|scene| scene.clone()) else {
            return text(StatusCode::SERVICE_UNAVAILABLE, "the cluster is not followed any more\n");
        };
        match serde_json::to_string(&*scene) {
            Ok(scene) => answer(StatusCode::OK, "application/json", scene),
            Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }
    }

    /// Returns the events that members have recorded about `id`, the latest first, and the members
    /// that could not be asked.
    async fn why(&self, id: u64) -> Answer {
        let answers = self.session.ask_all(&ListEvents { about: Some(id) }).await;
        let seen = history(&self.session, id.into(), &answers);
        let names = self.session.names();
        let seen = seen.into_iter().rev().map(|(by, event)| {
            json!({
                "at": moment(event.at_nanos),
                "seen_by": by.map(|by| names.title(by, names.get(by))),
                "event": event.event,
                "detail": names.name_observers(&event.detail),
            })
        });

        let failed = answers.iter().filter_map(|answered| {
            let status = answered.result.as_ref().err()?;
            Some((answered.member.id, reason(status)))
        });
        let (unasked, reasons): (Vec<_>, Vec<_>) = failed.unzip();
        let history = json!({
            "events": seen.collect::<Value>(),
            "answered": answers.len() - unasked.len(),
            "unasked": names.list(&unasked),
            "reason": reasons.first(),
        });
        answer(StatusCode::OK, "application/json", history.to_string())
    }
}

fn answer(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(Full::new(body.into()));
    *answer.status_mut() = status;
    let headers = answer.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    answer
}

fn text(status: StatusCode, body: impl Into<Bytes>) -> Answer {
    answer(status, "text/plain; charset=utf-8", body)
}

/// Returns whether a `Host` header is `localhost`, a loopback address or, with `is_open`, any IP
/// address. Other names are refused, because a foreign site could point its own name here and read
/// this page (DNS rebinding).
fn is_local(host: &str, is_open: bool) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    let address = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    match address.parse::<IpAddr>() {
        Ok(address) => is_open || address.is_loopback(),
        Err(_) => name.eq_ignore_ascii_case("localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_asked_for_by_a_local_name() {
        for good in ["127.0.0.1:7080", "localhost:7080", "LOCALHOST", "[::1]:7080", "127.0.0.1"] {
            assert!(is_local(good, false) && is_local(good, true), "{good}");
        }
        for remote in ["10.0.0.1:7080", "10.0.0.1", "[fd00::1]:80"] {
            assert!(!is_local(remote, false) && is_local(remote, true), "{remote}");
        }
        for bad in ["", "example.com:7080", "localhost.example.com", "127.0.0.1.example.com:80"] {
            assert!(!is_local(bad, false) && !is_local(bad, true), "{bad}");
        }
    }

    #[test]
    fn the_page_loads_nothing_and_writes_no_html() {
        let page = PAGE.replace("http://www.w3.org/2000/svg", "");
        for part in ["http:", "https:", "src=", "@import", "innerHTML", "insertAdjacent"] {
            assert!(!page.contains(part), "{part}");
        }
    }
}
