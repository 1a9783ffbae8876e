//! Calls that do not wait for the slowest replica: `cargo run --example hedged`.
//!
//! [`hedged`] asks one replica. If the answer takes longer than most do, it also asks a second one,
//! takes the first answer, and cancels the other call. A rare slow answer then costs one more call
//! instead of its whole delay.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chinwag::messages::Message;
use chinwag::server::Role;
use chinwag::{Code, Config, Context, Node, NodeId, Service, Status, View, message, service};

/// The length of a replica's pause, similar to a garbage collection or a slow disk access.
const PAUSE: Duration = Duration::from_millis(200);
/// A replica pauses for one key in this many. No two replicas pause for the same key.
const PAUSE_EVERY: u64 = 20;
const LOOKUPS: u64 = 200;

/// Asks for the value of a key. Only an idempotent call can be hedged.
#[message(name = "lookup", reply = u64, idempotent)]
struct Lookup {
    /// The key to look up.
    key: u64,
}

/// One of several replicas of the same data. Clones share their counter.
#[derive(Clone, Default)]
struct Replica {
    abandoned: Arc<AtomicU64>,
}

#[service(name = "replica")]
impl Replica {
    async fn lookup(&self, cx: &Context, lookup: View<Lookup>) -> Result<u64, Status> {
        let node = cx.node().ok_or_else(|| Status::new(Code::Unavailable, "the node has ended"))?;
        if lookup.key % PAUSE_EVERY == node.id().get() {
            let waits = Abandoned(&self.abandoned);
            node.sleep(PAUSE).await;
            std::mem::forget(waits);
        }
        Ok(lookup.key * 2)
    }
}

/// A guard that counts a cancelled call when it is dropped.
struct Abandoned<'a>(&'a AtomicU64);

impl Drop for Abandoned<'_> {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Calls the first of `replicas`, and one more whenever a call fails or `patience` passes without
/// an answer. Returns the first successful answer and cancels the other calls.
///
/// # Errors
/// The last failure, when all have failed.
async fn hedged(
    node: &Node,
    replicas: &[NodeId],
    patience: Duration,
    message: &Lookup,
) -> Result<u64, Status> {
    let mut replicas = replicas.iter().copied();
    let first = node.fan_out::<Replica>(replicas.next());
    let mut calls = first.request::<Lookup>(message).begin()?;
    let mut last = Status::unsent(Code::Unavailable, "there are no replicas");
    loop {
        tokio::select! {
            answer = calls.next() => match answer {
                Some((_, Ok(reply))) => return Ok(reply.body.to_native()),
                Some((_, Err(status))) => last = status,
                None => return Err(last),
            },
            () = node.sleep(patience) => {}
        }
        if let Some(replica) = replicas.next() {
            calls.add(replica);
        }
    }
}

#[expect(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

#[tokio::main]
async fn run() -> Result<(), Box<dyn std::error::Error>> {
    let (client, replicas) = cluster().await?;
    run_story(&client, &replicas).await?;
    line(format_args!("hedged: ok"));
    Ok(())
}

/// Measures plain and hedged lookups, and prints the results.
///
/// # Errors
/// A lookup fails, or a result is not as expected.
async fn run_story(
    client: &Node,
    replicas: &[(Node, Replica)],
) -> Result<(), Box<dyn std::error::Error>> {
    line(format_args!(
        "chinwag: three replicas, each pausing {PAUSE:?} at one key in {PAUSE_EVERY}.\n"
    ));
    let ids: Vec<NodeId> = replicas.iter().map(|(node, _)| node.id()).collect();

    let plain = measure(client, |key| {
        let client = client.clone();
        let replica = ids[place(key, ids.len())];
        async move {
            client.client::<Replica>(replica).call(&Lookup { key }).await.map(|v| v.to_native())
        }
    })
    .await?;
    report("plain", plain);

    // Hedge after the 90th percentile of the latency so far. The minimum allows for the timer's
    // resolution.
    let stats = client.stats();
    let taken = stats
        .method(Role::Outbound, Replica::NAME, <Lookup as Message>::NAME)
        .map(|m| m.latency.quantile(0.9));
    let patience = taken.unwrap_or_default().max(Duration::from_millis(5));
    line(format_args!("{:>8}  waits {patience:?} before it asks a second replica", "hedged"));

    let hedged = measure(client, |key| {
        let client = client.clone();
        let mut ids = ids.clone();
        let first = place(key, ids.len());
        ids.rotate_left(first);
        async move { hedged(&client, &ids, patience, &Lookup { key }).await }
    })
    .await?;
    report("hedged", hedged);

    let abandoned: u64 =
        replicas.iter().map(|(_, replica)| replica.abandoned.load(Ordering::Relaxed)).sum();
    line(format_args!("{:>8}  {abandoned} handlers were dropped while they paused\n", ""));
    if plain.longest < PAUSE {
        return Err("no plain lookup met a pause, so nothing was shown".into());
    }
    if hedged.longest >= PAUSE {
        return Err(format!("a hedged lookup took {:?}", hedged.longest).into());
    }
    if abandoned == 0 {
        return Err("no handler felt that its call was cancelled".into());
    }
    Ok(())
}

async fn cluster() -> Result<(Node, Vec<(Node, Replica)>), Box<dyn std::error::Error>> {
    let client: Node = chinwag::tokio::Node::builder(1, "127.0.0.1:0".parse()?)
        .config(Config::local())
        .start()
        .await?
        .into();
    let mut replicas = Vec::new();
    for id in 2..=4 {
        let node: Node = chinwag::tokio::Node::builder(id, "127.0.0.1:0".parse()?)
            .config(Config::local())
            .seeds([client.local_addr().to_string()])
            .start()
            .await?
            .into();
        let replica = Replica::default();
        node.add_service(replica.clone())?;
        replicas.push((node, replica));
    }
    client.wait_for(|view| view.members().len() == 3, Duration::from_secs(10)).await?;
    Ok((client, replicas))
}

/// The latencies of a series of sequential lookups.
#[derive(Clone, Copy)]
struct Times {
    median: Duration,
    longest: Duration,
}

/// Times lookups by the clock of the runtime that `client` is on.
async fn measure<F>(
    client: &Node,
    lookup: impl Fn(u64) -> F,
) -> Result<Times, Box<dyn std::error::Error>>
where
    F: Future<Output = Result<u64, Status>>,
{
    let mut times = Vec::new();
    for key in 0..LOOKUPS {
        let begun = client.now().mono;
        let value = lookup(key).await?;
        times.push(client.now().mono.since(begun));
        if value != key * 2 {
            return Err(format!("the value of {key} is {value}").into());
        }
    }
    times.sort_unstable();
    Ok(Times { median: times[times.len() / 2], longest: times[times.len() - 1] })
}

fn place(key: u64, len: usize) -> usize {
    usize::try_from(key).unwrap_or(0) % len
}

fn report(how: &str, times: Times) {
    let Times { median, longest } = times;
    line(format_args!("{how:>8}  {LOOKUPS} lookups: median {median:?}, longest {longest:?}"));
}

/// Prints one line. A closed stdout is not an error: the exit code still gives the result.
fn line(text: std::fmt::Arguments<'_>) {
    let _ = writeln!(io::stdout(), "{text}");
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use chinwag::sim::{World, check};

    use super::*;

    #[test]
    #[ignore = "slow"]
    fn the_story_holds() {
        check(0..10, |world: World| async move {
            let boot = |node: Node| async move {
                let replica = Replica::default();
                // The first node is the client.
                if node.id() != NodeId::new(1) {
                    node.add_service(replica.clone())?;
                }
                Ok::<_, chinwag::error::AddServiceError>(replica)
            };
            let (mut nodes, handles) = world.cluster_of(4, boot).await;
            let client = nodes.remove(0);
            let replicas: Vec<_> = (1..)
                .zip(nodes)
                .map(|(at, node)| (node, handles.get(at).expect("a replica")))
                .collect();
            run_story(&client, &replicas).await.expect("run to its end");
        });
    }
}
