//! §5.12.6, §5.12.7: how much of a link is used, in virtual time.

use alloc::collections::VecDeque;

use super::*;

/// Two connections, and a link between them that carries so many bytes a second each way.
pub(super) struct Path {
    pub(super) pair: Pair,
    rate: u32,
    round_trip: Duration,
    /// The time in which the link sends the bytes that it can buffer.
    buffered: Duration,
    /// The most bytes of a write that arrive together.
    segment_len: usize,
    wires: [Wire; 2],
}

/// The bytes that one end has written with their times of arrival, and the time at which the link
/// has sent them all.
type Wire = (VecDeque<(Instant, Vec<u8>)>, Instant);

impl Path {
    pub(super) fn new(rate: u32, round_trip: Duration) -> Self {
        let mut pair = Pair::new();
        for end in [&mut pair.a, &mut pair.b] {
            end.draw_on(&Budget::new(1 << 30));
        }
        Self {
            pair,
            rate,
            round_trip,
            buffered: Duration::ZERO,
            segment_len: usize::MAX,
            wires: Default::default(),
        }
    }

    /// Lets the link take `len` bytes ahead of those that it sends, as a proxy does.
    pub(super) fn buffering(self, len: u32) -> Self {
        Self { buffered: Duration::from_secs(1) * len / self.rate, segment_len: 8 * 1024, ..self }
    }

    /// Lets both ends write, and advances to the next event. Returns `false` if there is none.
    pub(super) fn step(&mut self) -> bool {
        let Self { pair: Pair { a, b, now, .. }, wires, .. } = self;
        for (end, (wire, free_at)) in [&mut *a, &mut *b].into_iter().zip(&mut *wires) {
            let mut out = Transmit::new();
            while *free_at <= now.mono + self.buffered && end.poll_transmit(*now, &mut out) > 0 {
                for segment in write(&mut out).chunks(self.segment_len) {
                    let len = u32::try_from(segment.len()).expect("small");
                    *free_at = now.mono.max(*free_at) + Duration::from_secs(1) * len / self.rate;
                    wire.push_back((*free_at + self.round_trip / 2, segment.to_vec()));
                }
            }
        }
        let times =
            wires.iter().flat_map(|(wire, free_at)| [wire.front().map(|it| it.0), Some(*free_at)]);
        let Some(next) = times.flatten().filter(|&at| at > now.mono).min() else { return false };
        *now = later(*now, next.since(now.mono));
        for (to, (wire, _)) in [b, a].into_iter().zip(wires) {
            while wire.front().is_some_and(|(at, _)| *at <= next) {
                deliver(to, *now, &wire.pop_front().expect("it is there").1, usize::MAX);
            }
        }
        true
    }

    /// The share of the link that 64 calls use, of which 32 are open at once.
    fn share_of_calls(mut self, request_len: usize, answer_len: usize) -> f64 {
        let [asked, answer] = [request_len, answer_len].map(|len| Bytes::from(vec![0; len]));
        let mut made = 0;
        let mut ended = 0;
        while ended < 64 {
            let Pair { a, b, now, .. } = &mut self.pair;
            for id in inbound_ids(&events(b)) {
                b.respond(*now, id, Ok(answer.clone().into())).expect("open");
            }
            let answers = responses_of(a);
            ended += answers;
            while made < (ended + 32).min(64) {
                a.request(*now, Request { body: asked.clone().into(), ..request(b"") })
                    .expect("taken");
                made += 1;
            }
            assert!(self.step() || ended == 64, "it is stuck");
        }
        let took = self.pair.now.mono.since(Instant::ZERO).as_secs_f64();
        (64 * request_len.max(answer_len)) as f64 / took / f64::from(self.rate)
    }

    /// Opens `count` streams at once that send so many chunks each, and are read at once. They stay
    /// open. Returns how long that takes.
    fn download(&mut self, count: usize, chunks: usize, len: usize) -> Duration {
        let began = self.pair.now;
        let chunk = Bytes::from(vec![0; len]);
        for _ in 0..count {
            let open = Request { shape: Shape::SERVER_STREAMING, chunk_len_max: 0, ..request(b"") };
            self.pair.a.request(began, open).expect("taken");
        }
        let mut sending = Vec::new();
        let mut read = 0;
        while read < count * chunks {
            let Pair { a, b, now, .. } = &mut self.pair;
            sending.extend(inbound_ids(&events(b)).into_iter().map(|id| (id, chunks)));
            sending.retain_mut(|(id, left)| {
                let of = StreamRef::Inbound(*id);
                while *left > 0 && b.send(*now, of, chunk.clone().into(), &[]).is_ok() {
                    *left -= 1;
                }
                *left > 0
            });
            for event in events(a) {
                if let Event::Chunk { held, .. } = event {
                    a.release(*now, held);
                    read += 1;
                }
            }
            assert!(self.step() || read == count * chunks, "it is stuck");
        }
        self.pair.now.mono.since(began.mono)
    }
}

/// Counts the answers that have come. None of them is a failure.
fn responses_of(end: &mut End) -> usize {
    let is_answer = |event: &Event| match event {
        Event::Response { result, .. } => result.as_ref().map(|_| true).expect("answered"),
        _ => false,
    };
    events(end).into_iter().filter(is_answer).count()
}

/// §5.12.7.
#[test]
fn large_answers_use_a_link_as_fully_as_requests() {
    let path = || Path::new(1_250_000_000, MS / 2);
    let requests = path().share_of_calls(1 << 20, 0);
    let answers = path().share_of_calls(0, 1 << 20);
    assert!(requests > 0.97 && answers > requests - 0.005, "{answers} and {requests}");
}

/// §5.12.6.
#[test]
fn idle_subscriptions_do_not_slow_a_download() {
    let download = |subscriptions, chunks, len| {
        let mut path = Path::new(125_000_000, 80 * MS);
        path.download(1, 1, 10);
        path.download(subscriptions, chunks, len);
        while path.step() {}
        path.download(1, 600, 60_000)
    };
    let alone = download(0, 0, 0);
    assert!(alone < 2_000 * MS, "36 MB take {alone:?}");
    for subscriptions in [100, 760] {
        assert!(download(subscriptions, 1, 100) <= alone + MS, "beside {subscriptions}");
    }
    // These subscriptions begin with a burst of large chunks, so their windows occupy the whole
    // pool.
    let beside = download(100, 8, 60_000);
    assert!(beside <= alone + 3 * 80 * MS, "{beside:?}, and {alone:?} alone");
}
