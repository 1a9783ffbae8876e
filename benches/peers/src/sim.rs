//! foca on a bare event queue, and the story in turmoil.

use chinwag_benches::sim::{HOSTS, Kind, Peers, Simulator, Work};
use chinwag_sim::__internals::network::{LATENCY_JITTER, LATENCY_MIN};
use chinwag_sim::secs;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;
use turmoil::net::{TcpListener, TcpStream};

use crate::cluster::{Cluster, Foca};

/// The rows of the bench `sim`.
pub const PEERS: Peers = Peers {
    clusters: &[Kind { name: "foca", start: |nodes| Box::new(Cluster::<Foca>::new(nodes)) }],
    simulators: &[Simulator { name: "turmoil", run: in_turmoil }],
};

/// Runs the story in turmoil, and returns the number of its runs.
fn in_turmoil(work: Work) -> u32 {
    let mut sim = turmoil::Builder::new()
        .simulation_duration(work.lasts + secs(1))
        .min_message_latency(LATENCY_MIN)
        .max_message_latency(LATENCY_MIN + LATENCY_JITTER)
        .build();
    for host in 0..HOSTS {
        sim.client(format!("node{host}"), async move {
            let (end, listener) = (sleep(work.lasts), TcpListener::bind("0.0.0.0:80").await?);
            tokio::spawn(async move {
                let (mut reader, mut writer) = listener.accept().await?.0.into_split();
                tokio::io::copy(&mut reader, &mut writer).await
            });
            let mut next = TcpStream::connect((format!("node{}", (host + 1) % HOSTS), 80)).await?;
            for number in 0..work.calls.into() {
                sleep(work.pause).await;
                next.write_u64(number).await?;
                assert_eq!(next.read_u64().await?, number);
            }
            end.await;
            Ok(())
        });
    }
    sim.run().expect("all calls are answered in time");
    1
}
