//! Well-behaved programs, drawn by seed, with one oracle: nothing is refused, lost or reordered.
//!
//! A program is several activities that run at once, without faults and without deadlines that
//! could pass. They begin as soon as their nodes know each other, so that dials cross. The
//! oracle is known to fail: see the last test.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use chinwag::Bytes;
use chinwag_core::rng::Rng;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::*;

/// No program takes this long.
const FAR: Duration = secs(100_000);

/// How large a program is, beside the limits of its nodes.
#[derive(Clone, Copy)]
struct Scale {
    configure: Configure,
    /// Calls or messages of one activity, bytes of one of them, and bytes of all.
    count_max: usize,
    len_max: usize,
    volume: usize,
}

const SMALL: Scale = Scale {
    configure: |builder| builder.rpc(small_limits()),
    count_max: 300,
    len_max: 290 * KIB,
    volume: 6 * MIB,
};

const FULL: Scale =
    Scale { configure: |builder| builder, count_max: 3_000, len_max: 15 * MIB, volume: 160 * MIB };

#[derive(Clone, Copy, Debug)]
enum Kind {
    /// Calls at once, nested along the path.
    Calls,
    /// The same through `buffered`, whose loop pauses.
    SlowLoop,
    Balanced,
    /// Streams at once, whose readers pause.
    Downloads,
    Uploads,
    /// One-way messages that are passed on along the path.
    Pipeline {
        is_serial: bool,
    },
    /// One-way messages from a loop that does not wait.
    Burst,
}

#[derive(Clone)]
struct Activity {
    kind: Kind,
    from: u64,
    to: u64,
    count: usize,
    /// Its pause between two answers or chunks.
    pause: Duration,
    plan: Plan,
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.index(all.len())]
}

impl Activity {
    fn draw(rng: &mut Rng, topic: u64, nodes: u64, scale: Scale) -> Self {
        use Kind::*;
        let pipeline = Pipeline { is_serial: rng.below(2) == 0 };
        let kinds =
            [Calls, Calls, SlowLoop, Balanced, Downloads, Uploads, pipeline, pipeline, Burst];
        let kind = pick(rng, &kinds);
        let member = |rng: &mut Rng| 1 + rng.below_u64(nodes);
        let (from, to) = (member(rng), member(rng));
        let hops = if matches!(kind, Downloads | Uploads) { 0 } else { rng.index(5) };
        let path = (0..hops).map(|_| member(rng)).collect();
        let most = scale.len_max;
        let lens = [0, 0, 100, 7 * KIB, 9 * KIB, 60 * KIB, most / 8, most];
        let (mut request_len, mut len, mut chunks) = (pick(rng, &lens), pick(rng, &lens), 1);
        let mut volume = scale.volume;
        match kind {
            Downloads | Uploads => (len, chunks) = (len.min(60 * KIB), 1 + rng.index(8)),
            Pipeline { .. } => len = 0,
            // All bursts together stay below the bound of the queue.
            Burst => (len, request_len, volume) = (0, request_len.min(9 * KIB), most / 4),
            _ => {}
        }
        let fitting = volume / ((hops + 1) * (request_len + chunks * len + KIB));
        let count = (1 + rng.index(scale.count_max)).min(fitting).max(1);
        let plan = Plan {
            topic,
            path,
            wait_ms: pick(rng, &[0, 0, 1, 50, if count < 200 { 3_000 } else { 300 }]),
            len,
            chunks: chunks as u64,
            via: if rng.below(2) == 0 { Via::Node } else { Via::Context },
            ..Plan::default().padded(request_len)
        };
        Self { kind, from, to, count, pause: millis(pick(rng, &[0, 5, 2_500])), plan }
    }

    fn is_one_way(&self) -> bool {
        matches!(self.kind, Kind::Pipeline { .. } | Kind::Burst)
    }

    async fn run(&self, node: &Node) -> Result<(), Status> {
        let client = node.client::<Worker>(self.to).timeout(FAR);
        let (job, each) = (Job(self.plan.clone()), 0..self.count);
        let check = |answer: Bytes| assert_eq!(answer.len(), self.plan.len);
        let numbered = |number: usize| Plan { number: number as u64, ..self.plan.clone() };
        match self.kind {
            Kind::Calls => all(each.map(|_| async { client.call(&job).await.map(check) })).await,
            Kind::SlowLoop => {
                let mut answers = stream::iter(each).map(|_| client.call(&job)).buffered(8);
                for place in 0.. {
                    let Some(answer) = answers.try_next().await? else { break };
                    check(answer);
                    node.sleep(if place < 10 { self.pause } else { Duration::ZERO }).await;
                }
                Ok(())
            }
            Kind::Balanced => {
                let any = node.balanced::<Worker>().timeout(FAR);
                all(each.map(|_| async { any.call(&job).await.map(check) })).await
            }
            Kind::Downloads => all(each.map(|_| self.download(node, &client))).await,
            Kind::Uploads => all(each.map(|_| self.upload(&client))).await,
            Kind::Pipeline { is_serial } => {
                for plan in each.map(numbered) {
                    match is_serial {
                        true => client.send(&Step(plan)).await?,
                        false => client.send(&Note(plan)).await?,
                    }
                }
                client.flush().await
            }
            Kind::Burst => {
                each.map(numbered).try_for_each(|plan| client.one_way(&Note(plan)))?;
                client.flush().await
            }
        }
    }

    async fn download(&self, node: &Node, client: &Client<Worker>) -> Result<(), Status> {
        let (mut download, mut chunks) = (client.open(&Download(self.plan.clone())).await?, 0);
        while let Some(chunk) = download.next().await {
            assert_eq!(chunk?.len(), self.plan.len);
            chunks += 1;
            node.sleep(self.pause).await;
        }
        assert_eq!(chunks, self.plan.chunks);
        download.reply().await.map(drop)
    }

    async fn upload(&self, client: &Client<Worker>) -> Result<(), Status> {
        let mut upload = client.open(&Upload(self.plan.clone())).await?;
        for _ in 0..self.plan.chunks {
            upload.send(&zeros(self.plan.len)).await?;
        }
        let len = self.plan.chunks * self.plan.len as u64;
        upload.reply().await.map(|reply| assert_eq!(reply.body.to_native(), len))
    }

    fn text(&self) -> String {
        let Self { kind, from, to, count, pause, plan } = self;
        let Plan { path, wait_ms, len, chunks, payload, .. } = plan;
        format!(
            "{count} {kind:?} from {from} to {to} and {path:?}, of {} bytes, for {chunks} of {len} \
             after {wait_ms} ms, pausing {pause:?}",
            16 * payload.len()
        )
    }
}

async fn all(
    calls: impl Iterator<Item: Future<Output = Result<(), Status>>>,
) -> Result<(), Status> {
    join_all(calls).await.into_iter().collect()
}

/// Runs the program of the world's seed. Returns the first thing that was refused.
async fn play(world: &World, scale: Scale) -> Result<(), (Status, String)> {
    let mut rng = Rng::new(world.seed());
    let (nodes, count) = (2 + rng.below_u64(3), 3 + rng.below_u64(6));
    let program: Vec<_> = (0..count).map(|it| Activity::draw(&mut rng, it, nodes, scale)).collect();
    let text = program.iter().map(Activity::text).collect::<Vec<_>>().join("\n");
    let (worker, ended) = (Worker::new(world), Arc::new(Mutex::new(Vec::new())));
    let (served, activities, results) = (worker.clone(), program.clone(), ended.clone());
    let boot = move |node: &Node| {
        for activity in activities.iter().filter(|it| it.from == node.id().get()).cloned() {
            let (own, results) = (node.clone(), results.clone());
            node.spawn(async move {
                own.wait_for(|members| members.live() as u64 == nodes, secs(60))
                    .await
                    .expect("joined");
                // A handler passes a message on at once, so its node has to know the next one.
                if !activity.plan.path.is_empty() {
                    own.sleep(secs(5)).await;
                }
                let result = activity.run(&own).await;
                results.lock().expect("no panic").push(result);
            });
        }
        node.add_service(served.clone())
    };
    let configure = move |builder, _| (scale.configure)(builder);
    let _nodes = world
        .cluster_with(usize::try_from(nodes).expect("few"), Config::lan(), configure, boot)
        .await;
    let one_ways = || program.iter().filter(|it| it.is_one_way());
    let is_through = |it: &Activity| worker.begun(it.plan.topic).len() >= it.count;
    while ended.lock().expect("no panic").len() < program.len() || !one_ways().all(is_through) {
        let failed = ended.lock().expect("no panic").iter().find_map(|result| result.clone().err());
        if let Some(status) = failed.or_else(|| worker.seen().failures.pop()) {
            return Err((status, text));
        }
        assert!(world.now() < secs(5_000), "the program does not end:\n{text}");
        world.run_for(secs(1)).await;
    }
    one_ways().for_each(|it| worker.assert_begun(it.plan.topic, it.count as u64));
    let failed = ended.lock().expect("no panic").iter().find_map(|result| result.clone().err());
    failed.map_or(Ok(()), |status| Err((status, text)))
}

fn nothing_fails(seeds: std::ops::Range<u64>, scale: Scale) {
    check(seeds, move |world| async move {
        if let Err((status, program)) = play(&world, scale).await {
            panic!("{status}, in:\n{program}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn nothing_is_refused_lost_or_reordered_within_small_limits() {
    nothing_fails(0..6, SMALL);
}

#[test]
#[ignore = "slow"]
fn nothing_is_refused_lost_or_reordered_with_default_settings() {
    nothing_fails(0..4, FULL);
}

#[test]
#[ignore = "slow"]
fn the_oracle_sees_the_refusals_of_nodes_that_shed_load() {
    let configure = |it: Builder<_>| it.rpc(rpc::Config { waiting_calls_max: 1, ..small_limits() });
    let refused = Arc::new(AtomicUsize::new(0));
    let count = refused.clone();
    check(0..3, move |world| {
        let count = count.clone();
        async move {
            let played = play(&world, Scale { configure, ..SMALL }).await;
            let is_refused = played.is_err_and(|(status, _)| status.code == Code::Overloaded);
            count.fetch_add(usize::from(is_refused), SeqCst);
        }
    });
    assert!(refused.load(SeqCst) > 0);
}
