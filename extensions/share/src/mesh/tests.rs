use chinwag::Code;
use chinwag::cluster::Epoch;
use chinwag_tokio::{Guest, Node};

use super::server::Server;
use super::wire::{Attach, Open};
use crate::registry::{Entries, RegistryExtension};

#[tokio::test]
async fn guests_other_runs_and_unknown_sessions_are_refused()
-> Result<(), Box<dyn std::error::Error>> {
    let node = Node::builder(1, "127.0.0.1:0".parse()?).start().await?;
    node.add_extension(RegistryExtension::new()).await?;
    let guest = Guest::builder([node.local_addr().to_string()]).connect().await?;
    for (client, source, resumes, code) in [
        (guest.client::<Server<Entries>>(1), node.epoch(), None, Code::AppError),
        (node.client(1), Epoch::new(1), None, Code::Unavailable),
        (node.client(1), node.epoch(), Some(1), Code::Cancelled),
    ] {
        let open = Open { reader: node.epoch(), source, resumes };
        let mut call = client.open_with::<Attach<Entries>>(&open, &[]).await?;
        assert_eq!(call.next().await.and_then(Result::err).map(|status| status.code), Some(code));
    }
    Ok(())
}
