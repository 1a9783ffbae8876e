//! How much the traffic of one service delays another service on the same connection
//! (`Builder::rpc`, "Who can slow whom"). [`Worker`] makes the load, and [`Quiet`] is measured.

use chinwag::{Bytes, Incoming, Outgoing, Raw, service};

use super::*;

struct Quiet(Worker);

#[service(name = "quiet")]
impl Quiet {
    #[method(name = "fetch")]
    async fn fetch(&self, len: u32) -> Raw {
        zeros(len as usize)
    }

    #[method(name = "put")]
    async fn put(&self, _: Bytes) {}

    #[method(name = "echo")]
    async fn echo(&self, incoming: Incoming<Raw>, outgoing: Outgoing<Raw>) -> Result<(), Status> {
        self.0.echo(incoming, outgoing).await
    }
}

/// The duration of each kind of call to [`Quiet`].
#[derive(Clone, Copy, Debug)]
struct Times {
    small_call: Duration,
    large_request: Duration,
    large_answer: Duration,
    stream: Duration,
}

impl Times {
    async fn measure(world: &World, quiet: &QuietClient) -> Self {
        let small_call = timed(world, quiet.put(&zeros(100))).await;
        let large_request = timed(world, quiet.put(&zeros(500_000))).await;
        let large_answer = timed(world, quiet.fetch(500_000)).await;
        let stream = timed(world, async {
            let (mut outgoing, mut reader) = quiet.echo().await?.split();
            for _ in 0..10 {
                outgoing.send(&zeros(50_000)).await?;
                reader.next().await.expect("it comes back")?;
            }
            outgoing.finish();
            reader.reply().await
        });
        Self { small_call, large_request, large_answer, stream: stream.await }
    }

    /// The limits beside a load that must delay nothing.
    fn unchanged(self) -> Self {
        Self {
            small_call: self.small_call + millis(1),
            large_request: self.large_request + millis(5),
            large_answer: self.large_answer + millis(5),
            stream: self.stream + millis(20),
        }
    }

    /// The limits beside a load that fills the link. A small call waits for the socket buffers,
    /// both ways. A large message and each chunk of a stream wait for their share of the bytes.
    fn shared(self) -> Self {
        Self {
            small_call: self.small_call + millis(20),
            large_request: 3 * self.large_request,
            large_answer: 3 * self.large_answer,
            stream: 4 * self.stream,
        }
    }
}

/// Measures on an idle connection, starts `count` tasks of `load`, and measures again after
/// `settles`. `limits` turns the first times into upper bounds for the second ones.
fn beside<F: Future<Output = Result<(), Status>> + Send + 'static>(
    (count, settles): (usize, Duration),
    limits: fn(Times) -> Times,
    load: fn(WorkerClient, usize) -> F,
) {
    // With about one seed in a hundred, a large answer takes one more round trip by chance.
    check(1..2, move |world| async move {
        let (nodes, worker) = cluster(&world, 2).await;
        nodes[1].add_service(Quiet(worker)).expect("added");
        // A round trip takes 10 ms, and so does the draining of the socket buffers.
        world.at(Duration::ZERO).delay(millis(5), Duration::ZERO);
        let quiet = QuietClient(nodes[0].client(2).without_timeout());
        for _ in 0..5 {
            Times::measure(&world, &quiet).await;
        }
        let limits = limits(Times::measure(&world, &quiet).await);
        let noisy = WorkerClient(nodes[0].client(2).without_timeout());
        (0..count).for_each(|index| nodes[0].spawn(load(noisy.clone(), index).map(drop)));
        world.run_for(settles).await;
        let times = Times::measure(&world, &quiet).await;
        let all = |it: Times| [it.small_call, it.large_request, it.large_answer, it.stream];
        let mut pairs = all(times).into_iter().zip(all(limits));
        assert!(pairs.all(|(time, limit)| time <= limit), "{times:?} exceeds {limits:?}");
    });
}

#[test]
fn streams_that_nobody_reads_slow_nothing() {
    beside((20, secs(5)), Times::unchanged, |noisy, _| async move {
        let (mut outgoing, _unread) = noisy.stall().await?.split();
        loop {
            outgoing.send(&zeros(60_000)).await?;
        }
    });
}

#[test]
#[ignore = "slow"]
fn handlers_that_wait_slow_nothing() {
    beside((500, secs(5)), Times::unchanged, |noisy, index| async move {
        noisy.hold(&zeros(if index < 20 { 1_000_000 } else { 100 })).await.map(drop)
    });
}

#[test]
#[ignore = "slow"]
fn large_messages_leave_others_their_share() {
    beside((1, millis(300)), Times::shared, |noisy, _| async move {
        loop {
            noisy.put(&zeros(16_000_000)).await?;
        }
    });
    // Allow more time for a large answer, which must wait for the 16 MB answer that is being sent.
    let limits = |idle: Times| Times { large_answer: millis(1_500), ..idle.shared() };
    beside((1, millis(300)), limits, |noisy, _| async move {
        loop {
            call(noisy.0.clone(), answering(16_000_000)).await?;
        }
    });
}

#[test]
#[ignore = "slow"]
fn streams_at_full_speed_leave_others_their_share() {
    beside((1, millis(300)), Times::shared, |noisy, _| async move {
        let (mut outgoing, mut reader) = noisy.echo().await?.split();
        let send = async { while outgoing.send(&zeros(60_000)).await.is_ok() {} };
        join(send, async { while reader.next().await.is_some() {} }).await;
        Ok(())
    });
}

/// One caller keeps more calls of 100 ms open than the peer takes at once.
#[test]
#[ignore = "slow"]
fn a_caller_with_many_calls_slows_others_by_one_call_each() {
    // A slot is free every 100 ms / 768, and then it is the other caller's turn.
    let limits = |idle: Times| Times {
        small_call: idle.small_call + millis(50),
        large_request: 5 * idle.large_request,
        large_answer: 5 * idle.large_answer,
        stream: 3 * idle.stream,
    };
    beside((1_600, millis(300)), limits, |noisy, _| async move {
        loop {
            call(noisy.0.clone(), waiting(100)).await?;
        }
    });
}

/// Each call is polled once, and then held.
#[test]
#[ignore = "slow"]
fn answers_that_nobody_takes_slow_nothing() {
    beside((20, secs(3)), Times::unchanged, |noisy, _| async move {
        let mut held = Box::pin(call(noisy.0, answering(1_000_000)));
        assert!(held.as_mut().now_or_never().is_none());
        std::future::pending().await
    });
}
