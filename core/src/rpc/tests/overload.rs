//! §5.12.12, and what else keeps the queues of calls from doing harm.

use alloc::collections::VecDeque;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(5);
const STEP: Duration = Duration::from_millis(10);

/// Slots outside handlers, with the limit that [`Load::new`] sets.
const SLOTS: u32 = 48;

/// A caller, and a peer whose handlers all take the same time.
struct Load {
    pair: Pair,
    takes: Duration,
    running: VecDeque<(Instant, InboundId)>,
    answered: u32,
    failed: Vec<Status>,
}

impl Load {
    fn new(takes_ms: u32) -> Self {
        let config = Config { in_flight_max: 64, ..Config::default() };
        let pair = Pair::connected_with(config, Config::default());
        Self {
            pair,
            takes: MS * takes_ms,
            running: VecDeque::new(),
            answered: 0,
            failed: Vec::new(),
        }
    }

    fn call(&mut self, timeout: Duration, body: &[u8]) {
        self.pair.a.request(self.pair.now, within(timeout, body)).expect("taken");
    }

    /// Lets one step pass. A request with a body is never answered.
    fn step(&mut self) {
        let pair = &mut self.pair;
        pair.now = later(pair.now, STEP);
        while let Some(&(_, id)) = self.running.front().filter(|(at, _)| *at <= pair.now.mono) {
            self.running.pop_front();
            // Its caller may have given up.
            _ = pair.b.respond(pair.now, id, Ok(Body::EMPTY));
        }
        pair.pass(Duration::ZERO);
        pair.pump();
        for event in events(&mut pair.b) {
            if let Event::Request { id, body, .. } = event
                && body.is_empty()
            {
                self.running.push_back((pair.now.mono + self.takes, id));
            }
        }
        for (_, result) in responses(events(&mut pair.a)) {
            self.answered += u32::from(result.is_ok());
            self.failed.extend(result.err());
        }
    }

    /// Offers so many per cent of the capacity for `seconds`. Returns the successes in per cent of
    /// it.
    fn offer(&mut self, per_cent: u32, seconds: u32) -> u32 {
        let (before, mut made) = (self.answered, 0);
        let takes_ms = u32::try_from(self.takes.as_millis()).expect("short");
        let capacity = |steps: u32| SLOTS * steps * 10 / takes_ms;
        for step in 1..=100 * seconds {
            while made < capacity(step) * per_cent / 100 {
                self.call(TIMEOUT, b"");
                made += 1;
            }
            self.step();
        }
        100 * (self.answered - before) / capacity(100 * seconds)
    }

    fn finish(&mut self) {
        while self.pair.a.calls_open() > 0 {
            self.step();
        }
    }
}

#[test]
#[ignore = "slow"]
fn s5_12_12_successes_stay_near_capacity_under_overload() {
    for takes_ms in [200, 1_000, 3_000, 4_000] {
        for per_cent in [130, 1_000] {
            let mut load = Load::new(takes_ms);
            load.offer(per_cent, 24);
            load.failed.clear();
            let successes = load.offer(per_cent, 24);
            assert!(successes >= 95, "{successes} % with {takes_ms} ms at {per_cent} %");
            let is_refused = |it: &&Status| it.code == Code::Overloaded && it.never_sent();
            let refused = load.failed.iter().find(is_refused).expect("the excess is refused");
            assert!(refused.message.contains("`in_flight_max`"), "{refused}");
        }
    }
}

#[test]
fn s5_12_12_a_burst_that_fits_is_untouched_also_after_an_overload() {
    let mut load = Load::new(400);
    load.offer(300, 10);
    load.finish();
    (load.answered, load.failed) = (0, Vec::new());
    (0..11 * SLOTS).for_each(|_| load.call(TIMEOUT, b""));
    (0..SLOTS).for_each(|_| load.call(MS * 1_000, b""));
    load.finish();
    assert_eq!(load.answered, 11 * SLOTS, "misses of short calls say nothing of longer ones");
}

#[test]
fn s5_12_12_a_handler_that_hangs_now_and_then_causes_no_refusal() {
    let mut load = Load::new(400);
    for step in 0..3_000 {
        if step % 300 == 0 {
            load.call(TIMEOUT, b"hang");
        }
        // Each call waits for about a second.
        while load.pair.a.calls_open() < 4 * SLOTS {
            load.call(TIMEOUT, b"");
        }
        load.step();
    }
    load.finish();
    let codes: Vec<_> = load.failed.iter().map(|status| status.code).collect();
    assert_eq!(codes, [Code::DeadlineExceeded; 10]);
}

#[test]
fn s5_12_2_cancelling_a_batch_starts_none_of_its_waiting_calls() {
    let mut pair = Pair::connected();
    let mut call = || pair.a.request(pair.now, within(TIMEOUT, b"")).expect("taken");
    let (batch, _kept) = ((0..2_000).map(|_| call()).collect::<Vec<_>>(), call());
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 768);
    for call in batch {
        assert!(pair.a.cancel(pair.now, call));
    }
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 1, "the call that was kept");
}

#[test]
fn s5_12_2_patient_calls_have_their_own_slots_unless_either_end_sets_a_limit() {
    for (own, peers, patient, brief) in
        [(16_384, 16_384, 11_520, 768), (16_384, 1_024, 768, 0), (2_048, 16_384, 1_536, 0)]
    {
        let config =
            |in_flight_max| Config { in_flight_max, events_max: 1 << 20, ..Config::default() };
        let mut pair = Pair::connected_with(config(own), config(peers));
        for (seconds, begun) in [(11, patient), (10, brief)] {
            for _ in 0..begun + 10 {
                pair.a.request(pair.now, within(Duration::from_secs(seconds), b"")).expect("taken");
            }
            pair.pump();
            assert_eq!(
                inbound_ids(&events(&mut pair.b)).len(),
                begun,
                "{own}, {peers}, {seconds} s"
            );
        }
    }
}
