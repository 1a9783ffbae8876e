//! The subscription of `docs/rpc.md`.

use chinwag_tokio::{Outgoing, Status, chinwag::Node, service};
use tokio::sync::broadcast;

/// Each line that is said on this node, after its room.
pub(crate) struct Rooms(pub(crate) broadcast::Sender<(String, String)>);

#[service(name = "rooms")]
impl Rooms {
    #[method(name = "listen", subscription)]
    async fn listen(&self, room: String, mut lines: Outgoing<String>) -> Result<(), Status> {
        let mut said = self.0.subscribe();
        loop {
            let (to, line) = said.recv().await.map_err(Status::from_error)?;
            if to == room {
                lines.send(&line).await?;
            }
        }
    }
}

pub(crate) async fn follow(node: &Node, room: &str, show: impl Fn(&str)) {
    let owner = RoomsClient(node.balanced().by_key(room));
    while !node.is_leaving() {
        let Ok(mut lines) = owner.listen(room.into()).await else { continue };
        while let Some(Ok(line)) = lines.next().await {
            show(&line);
        }
    }
}
