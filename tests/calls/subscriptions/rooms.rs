//! The subscription of `docs/streams.md`.

use chinwag::{Node, Outgoing, Status, View, service};
use tokio::sync::broadcast;

/// Each line that is said on this node, as `(room, line)`.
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

/// A line, or the reason why lines may be missed.
pub(crate) type Line = Result<View<String>, Status>;

pub(crate) fn follow(node: &Node, room: String, show: impl Fn(Line) + Send + 'static) {
    let owner = RoomsClient(node.balanced().by_key(&room));
    node.spawn(async move {
        loop {
            match owner.listen(room.clone()).await {
                Ok(mut lines) => {
                    while let Some(line) = lines.next().await {
                        show(line);
                    }
                }
                Err(status) => show(Err(status)),
            }
        }
    });
}
