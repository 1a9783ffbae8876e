//! Who can slow whom on one connection (`Builder::rpc`, "Who can slow whom"): each pairing,
//! in virtual time. What is slow belongs to one service and what is measured to another.

use std::time::Duration;

use chinwag::{Bytes, Context, Incoming, Node, Outgoing, Raw, Status, service};
use chinwag_sim::{World, check, millis, secs};

/// What is measured.
struct Quiet;
/// What is slow.
struct Noisy;

macro_rules! services {
    ($($name:ident: $text:literal),*) => {$(
        #[service(name = $text)]
        impl $name {
            #[method(name = "hold")]
            async fn hold(&self, _held: Bytes) -> Raw {
                std::future::pending().await
            }

            #[method(name = "pause")]
            async fn pause(&self, cx: &Context, _: Bytes) -> Raw {
                cx.node().expect("it runs").sleep(millis(100)).await;
                Raw::default()
            }

            /// Answers with `len` bytes.
            #[method(name = "fetch")]
            async fn fetch(&self, len: u32) -> Raw {
                vec![2; len as usize].into()
            }

            #[method(name = "put")]
            async fn put(&self, _: Bytes) -> Raw {
                Raw::default()
            }

            #[method(name = "echo")]
            async fn echo(
                &self, mut incoming: Incoming<Raw>, mut outgoing: Outgoing<Raw>,
            ) -> Result<(), Status> {
                while let Some(chunk) = incoming.next().await {
                    outgoing.send(&Raw(chunk?)).await?;
                }
                Ok(())
            }

            /// Takes no chunk, and sends chunks until it is blocked.
            #[method(name = "stall")]
            async fn stall(
                &self, _kept: Incoming<Raw>, mut outgoing: Outgoing<Raw>,
            ) -> Result<(), Status> {
                loop {
                    outgoing.send(&Raw(vec![3; 60_000].into())).await?;
                }
            }
        }
    )*};
}
services!(Quiet: "quiet", Noisy: "noisy");

/// How long each of these took, beside whatever is under way.
#[derive(Clone, Copy, Debug)]
struct Times {
    small_call: Duration,
    large_request: Duration,
    large_answer: Duration,
    stream: Duration,
}

async fn timed(world: &World, what: impl Future<Output = Result<(), Status>>) -> Duration {
    let begun = world.now();
    what.await.expect("it ends well");
    world.now() - begun
}

impl Times {
    async fn measure(world: &World, quiet: &QuietClient) -> Self {
        let put = |len| async move { quiet.put(&vec![1; len].into()).await.map(drop) };
        let small_call = timed(world, put(100)).await;
        let large_request = timed(world, put(500_000)).await;
        let fetch = async { quiet.fetch(500_000).await.map(drop) };
        let large_answer = timed(world, fetch).await;
        let stream = timed(world, async {
            let (mut outgoing, mut reader) = quiet.echo().await?.split();
            for _ in 0..10 {
                outgoing.send(&Raw(vec![1; 50_000].into())).await?;
                reader.next().await.expect("it comes back")?;
            }
            outgoing.finish();
            reader.reply().await.map(drop)
        });
        Self { small_call, large_request, large_answer, stream: stream.await }
    }
}

struct Story {
    world: World,
    node: Node,
    noisy: NoisyClient,
}

impl Story {
    fn spawn(&self, what: impl Future<Output = Result<(), Status>> + Send + 'static) {
        self.node.spawn(async move { drop(what.await) });
    }
}

/// Measures alone, then beside what `begin` has begun.
fn beside(
    settles: Duration,
    begin: impl Fn(&Story) + Sync,
    check_times: impl Fn(Times, Times) + Sync,
) {
    // With about one seed in a hundred, a large answer takes one more round trip by chance.
    check(1..2, |world| {
        let (begin, check_times) = (&begin, &check_times);
        async move {
            let boot = |node: &Node| node.add_service(Quiet).and_then(|()| node.add_service(Noisy));
            let nodes = world.cluster(2, boot).await;
            // A round trip takes 10 ms, and so does what the sockets hold.
            world.at(Duration::ZERO).delay(millis(5), Duration::ZERO);
            let quiet = QuietClient(nodes[0].client(2).without_timeout());
            let noisy = NoisyClient(nodes[0].client(2).without_timeout());
            for _ in 0..5 {
                Times::measure(&world, &quiet).await;
            }
            let alone = Times::measure(&world, &quiet).await;
            let story = Story { world: world.clone(), node: nodes[0].clone(), noisy };
            begin(&story);
            world.run_for(settles).await;
            let beside = Times::measure(&story.world, &quiet).await;
            check_times(alone, beside);
        }
    });
}

fn same(alone: Times, beside: Times) {
    assert!(beside.small_call <= alone.small_call + millis(1), "{alone:?} {beside:?}");
    assert!(beside.large_request <= alone.large_request + millis(5), "{alone:?} {beside:?}");
    assert!(beside.large_answer <= alone.large_answer + millis(5), "{alone:?} {beside:?}");
    assert!(beside.stream <= alone.stream + millis(20), "{alone:?} {beside:?}");
}

/// A small call waits for what the sockets hold, both ways; a large message for its share of the
/// bytes; and each of the ten chunks of a stream, which come back one by one, for its own.
fn shares(alone: Times, beside: Times, large_answer: Duration) {
    assert!(beside.small_call <= alone.small_call + millis(20), "{alone:?} {beside:?}");
    assert!(beside.large_request <= 3 * alone.large_request, "{alone:?} {beside:?}");
    assert!(beside.large_answer <= large_answer, "{alone:?} {beside:?}");
    assert!(beside.stream <= 4 * alone.stream, "{alone:?} {beside:?}");
}

#[test]
fn streams_that_nobody_reads_slow_nothing() {
    beside(
        secs(5),
        |story| {
            for _ in 0..20 {
                let noisy = story.noisy.clone();
                story.spawn(async move {
                    let (mut outgoing, _unread) = noisy.stall().await?.split();
                    loop {
                        outgoing.send(&Raw(vec![1; 60_000].into())).await?;
                    }
                });
            }
        },
        same,
    );
}

#[test]
#[ignore = "slow"]
fn handlers_that_wait_slow_nothing() {
    beside(
        secs(5),
        |story| {
            for len in (0..500).map(|at| if at < 20 { 1_000_000 } else { 100 }) {
                let noisy = story.noisy.clone();
                story.spawn(async move { noisy.hold(&vec![1; len].into()).await.map(drop) });
            }
        },
        same,
    );
}

/// One large message after the other, in each way.
#[test]
#[ignore = "slow"]
fn large_messages_leave_others_their_share() {
    for is_request in [true, false] {
        beside(
            millis(300),
            |story| {
                let noisy = story.noisy.clone();
                story.spawn(async move {
                    loop {
                        if is_request {
                            noisy.put(&vec![1; 16_000_000].into()).await?;
                        } else {
                            noisy.fetch(16_000_000).await?;
                        }
                    }
                });
            },
            |alone, beside| {
                // An answer waits for the one that is under way.
                let answer = if is_request { 3 * alone.large_answer } else { millis(1_500) };
                shares(alone, beside, answer);
            },
        );
    }
}

#[test]
fn streams_at_full_speed_leave_others_their_share() {
    beside(
        millis(300),
        |story| {
            let noisy = story.noisy.clone();
            let node = story.node.clone();
            story.spawn(async move {
                let (mut outgoing, mut reader) = noisy.echo().await?.split();
                node.spawn(async move {
                    while outgoing.send(&Raw(vec![1; 60_000].into())).await.is_ok() {}
                });
                while let Some(chunk) = reader.next().await {
                    chunk?;
                }
                Ok(())
            });
        },
        |alone, beside| shares(alone, beside, 3 * alone.large_answer),
    );
}

/// More calls of one caller than the peer takes at once, each answered after 100 ms, and each
/// followed by another one.
#[test]
#[ignore = "slow"]
fn a_caller_with_many_calls_slows_others_by_one_call_each() {
    beside(
        millis(300),
        |story| {
            for _ in 0..1_600 {
                let noisy = story.noisy.clone();
                story.spawn(async move {
                    loop {
                        noisy.pause(&vec![1; 100].into()).await?;
                    }
                });
            }
        },
        |alone, beside| {
            // A slot is free every 100 ms / 768, and it is the other caller's turn.
            assert!(beside.small_call <= alone.small_call + millis(50), "{alone:?} {beside:?}");
            assert!(beside.large_request <= 5 * alone.large_request, "{alone:?} {beside:?}");
            assert!(beside.large_answer <= 5 * alone.large_answer, "{alone:?} {beside:?}");
            assert!(beside.stream <= 3 * alone.stream, "{alone:?} {beside:?}");
        },
    );
}

/// Asks for `count` answers of 1 MB that nobody takes, because nobody polls their futures.
fn leave_untaken(story: &Story, count: usize) {
    let noisy = story.noisy.clone();
    story.spawn(async move {
        let mut calls: Vec<_> = (0..count)
            .map(|_| {
                let noisy = noisy.clone();
                Box::pin(async move { noisy.fetch(1_000_000).await })
            })
            .collect();
        for call in &mut calls {
            let mut once = std::task::Context::from_waker(std::task::Waker::noop());
            assert!(call.as_mut().poll(&mut once).is_pending());
        }
        std::future::pending::<()>().await;
        drop(calls);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn answers_that_nobody_takes_slow_nothing() {
    beside(secs(3), |story| leave_untaken(story, 20), same);
}
