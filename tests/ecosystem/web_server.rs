//! The axum server of `docs/service.md`.

use std::net::SocketAddr;

use axum::Router;
use chinwag::tokio::Node;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Call it at the end of the set-up. Returns the bound address.
pub async fn serve_web(node: &Node, addr: SocketAddr, app: Router) -> Result<SocketAddr, Error> {
    let listener = tokio::net::TcpListener::bind(addr).await?;
    let bound = listener.local_addr()?;
    let server = axum::serve(listener, app).with_graceful_shutdown(node.leaving());
    node.spawn_critical("web server", async move { Ok(server.await?) });
    Ok(bound)
}
