//! The buffered worker of `docs/service.md`.

use chinwag_tokio::{Status, chinwag::Node, service};
use tokio::sync::mpsc;

type Error = Box<dyn std::error::Error + Send + Sync>;

pub(crate) struct Audit(mpsc::Sender<String>);

#[service(name = "audit")]
impl Audit {
    #[method(name = "record")]
    pub(crate) async fn record(&self, line: String) -> Result<(), Status> {
        self.0.send(line).await.map_err(Status::from_error)
    }
}

/// Call it in the set-up, after adding the extensions that `save` uses.
pub(crate) fn start_audit<F: Future<Output = Result<(), Error>> + Send>(
    node: &Node,
    save: impl Fn(Vec<String>) -> F + Send + 'static,
) -> Result<Audit, Error> {
    let (sender, mut lines) = mpsc::channel(1_000);
    let guard = node.work_guard("audit")?;
    node.spawn_critical("audit", async move {
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = guard.drained() => break, // the last handler has ended
                Some(line) = lines.recv() => batch.push(line),
            }
            if batch.len() == 100 {
                save(std::mem::take(&mut batch)).await?;
            }
        }

        lines.close();
        while let Some(line) = lines.recv().await {
            batch.push(line);
        }
        save(batch).await
    });
    Ok(Audit(sender))
}
