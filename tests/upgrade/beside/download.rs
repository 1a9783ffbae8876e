//! A program for `.ci/beside`: the rate of a download whose reader takes all chunks that have
//! arrived, and then syncs its disk.

use std::time::Duration;

use chinwag::{Node, Outgoing, Raw, Status, service};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use futures_util::FutureExt;

struct Files;

#[service(name = "files")]
impl Files {
    #[method(name = "download")]
    async fn download(&self, mut chunks: Outgoing<Raw>) -> Result<(), Status> {
        let chunk = Raw::from(vec![0; 60_000]);
        loop {
            chunks.send(&chunk).await?;
        }
    }
}

/// Returns the megabytes a second that the reader gets, on a link that carries 25.
async fn rate(world: &World, round_trip: Duration, sync: Duration) -> Result<f64, Status> {
    const TIME: Duration = secs(4);

    let nodes = world.cluster(2, |node: &Node| node.add_service(Files)).await;
    let link = Quality { bandwidth: Some(25_000_000), delay: round_trip / 2, ..Quality::default() };
    world.now_goes_wrong().links(link);

    let mut call = FilesClient(nodes[0].client(2)).download().await?;
    let end = world.now() + TIME;
    let mut len = 0;
    while world.now() < end {
        while let Some(Some(chunk)) = call.next().now_or_never() {
            len += chunk?.len();
        }
        world.run_for(sync).await;
    }
    Ok(len as f64 / 1e6 / TIME.as_secs_f64())
}

fn main() {
    for (round_trip, sync) in [(20, 5), (20, 30), (40, 55)] {
        check(0..1, move |world| async move {
            let rate = rate(&world, millis(round_trip), millis(sync)).await.expect("downloaded");
            println!("round trip {round_trip} ms, sync {sync} ms: {rate:.1} MB/s");
        });
    }
}
