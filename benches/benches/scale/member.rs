//! One member's process. It leaves at SIGTERM, and reports its traffic at SIGUSR1.

use std::io::Write as _;
use std::net::SocketAddr;

use chinwag_leases::Leases;
use chinwag_share::{RegistryExtension, TopicsExtension};
use chinwag_tokio::{Event, Node};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

use crate::{Failure, WAIT_MAX, sizes};

/// A line of JSON that a member writes into the pipe that all share.
#[derive(Serialize, Deserialize)]
pub(crate) enum Report {
    Listens(SocketAddr),
    /// Its view holds exactly the members from 1 to this id.
    Sees(usize),
    Died(u64),
    /// The bytes that membership has sent so far.
    Sent(u64),
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(
    id: u64,
    members: usize,
    seed: Option<SocketAddr>,
    has_extensions: bool,
) -> Result<(), Failure> {
    let mut leave = signal(SignalKind::terminate())?;
    let mut count = signal(SignalKind::user_defined1())?;
    let node = Node::builder(id, "127.0.0.1:0".parse()?).seed_addrs(seed).start().await?;
    let mut watch = node.watch();
    report(&Report::Listens(node.local_addr()))?;
    if has_extensions {
        // All members then dial each other at once, so that their dials cross.
        node.wait_for(|view| view.live() == members, WAIT_MAX).await?;
    }
    let _extensions = match has_extensions {
        true => Some((
            node.add_extension(RegistryExtension::new()).await?,
            node.add_extension(TopicsExtension::new()).await?,
            node.add_extension(Leases::voters([1, 2, 3])).await?,
        )),
        false => None,
    };
    // The member ends by itself if the bench was killed.
    let mut orphaned = std::pin::pin!(tokio::time::sleep(10 * WAIT_MAX));
    let mut awaited = sizes(members).to_vec();
    loop {
        let view = node.members();
        let last = view.members().last().map_or(id, |member| id.max(member.id.get()));
        // While the cluster grows, it passes through the later sizes too.
        if awaited.first() == Some(&view.live()) && last == view.live() as u64 {
            report(&Report::Sees(awaited.remove(0)))?;
        }
        drop(view);
        tokio::select! {
            event = watch.next() => {
                if let Event::Died(member) = event.ok_or("the node has ended")? {
                    report(&Report::Died(member.id.get()))?;
                }
            }
            _ = count.recv() => {
                let sent = node.stats().membership;
                report(&Report::Sent(sent.datagram_bytes_out + sent.stream_bytes_out))?;
            }
            _ = leave.recv() => return Ok(node.leave().await.map(drop)?),
            () = &mut orphaned => return Ok(()),
        }
    }
}

/// Writes the line at once, so that it does not mix with those of other members.
fn report(report: &Report) -> Result<(), Failure> {
    Ok(std::io::stdout().write_all((serde_json::to_string(report)? + "\n").as_bytes())?)
}
