//! [`Load`]: a caller's program, a peer and the line between them, run in steps of simulated time.

use alloc::collections::{BTreeMap, VecDeque};
use core::ops::Range;

use super::super::*;
use crate::rng::Rng;

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
const STEP: Duration = Duration::from_millis(10);
const STEPS_A_SECOND: u32 = 100;
/// The bytes that a socket takes before its writer has to wait.
const SOCKET_LEN: usize = 128 * 1024;

/// The way in which a program makes its calls.
#[derive(Clone, Copy, Debug)]
pub(super) enum Arrivals {
    /// This many a second, whether or not earlier ones have ended.
    Open(u32),
    /// A new one whenever fewer than this many are open.
    Closed(u32),
}

#[derive(Clone, Debug)]
pub(super) struct Load {
    pub(super) arrivals: Arrivals,
    pub(super) in_flight_max: u32,
    /// The timeout that each request states.
    pub(super) timeout: Option<Duration>,
    /// The age at which the program cancels a call.
    pub(super) outer_timeout: Option<Duration>,
    /// The mean time of a handler, from which each differs by up to `spread_per_cent`.
    pub(super) takes: Duration,
    pub(super) spread_per_cent: u32,
    /// The share of the handlers that never answer.
    pub(super) hanging_per_mille: u32,
    pub(super) hangs_in_other_service: bool,
    /// The time in which the peer does not run.
    pub(super) pause: Range<Duration>,
    /// The bytes a second that the line carries in each direction.
    pub(super) bandwidth: Option<usize>,
    pub(super) request_len: usize,
    pub(super) answer_len: usize,
}

impl Default for Load {
    /// Returns a peer with 48 slots for calls from outside handlers, and no calls.
    fn default() -> Self {
        Self {
            arrivals: Arrivals::Open(0),
            in_flight_max: 64,
            timeout: Some(TIMEOUT),
            outer_timeout: None,
            takes: Duration::from_secs(1),
            spread_per_cent: 0,
            hanging_per_mille: 0,
            hangs_in_other_service: false,
            pause: Duration::ZERO..Duration::ZERO,
            bandwidth: None,
            request_len: 0,
            answer_len: 0,
        }
    }
}

impl Load {
    /// Returns `per_cent` of the calls that the line, or else 48 slots, can serve in a second.
    pub(super) fn capacity(&self, per_cent: u32) -> u32 {
        let (served, cost) = match self.bandwidth {
            Some(bandwidth) => (bandwidth as u128, (self.request_len + self.answer_len) as u128),
            None => (48_000, self.takes.as_millis()),
        };
        u32::try_from(served * u128::from(per_cent) / (100 * cost)).expect("few")
    }

    /// Returns the healthy calls that can succeed in `seconds`, if each hanging one keeps its slot
    /// for half of the time `limit`.
    pub(super) fn healthy_capacity(&self, limit: Duration, seconds: u32) -> u32 {
        let healthy = 1_000 - self.hanging_per_mille;
        let wasted = limit / 2 * self.hanging_per_mille;
        let per_success = Self { takes: self.takes + wasted / healthy, ..self.clone() };
        per_success.capacity(100 * seconds) * if self.request_len > 0 { healthy } else { 1_000 }
            / 1_000
    }

    /// Offers this load for `seconds`.
    pub(super) fn run(&self, seed: u64, seconds: u32) -> Run {
        let config = Config { in_flight_max: self.in_flight_max, ..Config::default() };
        let mut run = Run {
            load: self.clone(),
            calls: Vec::new(),
            refusal: None,
            pair: Pair::connected_with(config, Config::default()),
            rng: Rng::new(seed),
            steps: 0,
            open: BTreeMap::new(),
            cancels: VecDeque::new(),
            running: BTreeMap::new(),
            lines: Default::default(),
        };
        run.go_on(seconds);
        run
    }
}

/// The record of one call. Times count from the start of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) made_at: Duration,
    pub(super) hangs: bool,
    ended_at: Duration,
    is_ok: bool,
}

pub(super) struct Run {
    pub(super) load: Load,
    /// The calls that have ended.
    pub(super) calls: Vec<Call>,
    /// The last status `Overloaded`.
    pub(super) refusal: Option<Status>,
    pub(super) pair: Pair,
    rng: Rng,
    steps: u32,
    open: BTreeMap<CallId, Call>,
    /// The calls by the time of their outer timeout.
    cancels: VecDeque<(Duration, CallId)>,
    /// The peer's handlers by the time of their answer.
    running: BTreeMap<Duration, Vec<InboundId>>,
    /// The bytes on their way to the peer, and those on their way back.
    lines: [VecDeque<u8>; 2],
}

impl Run {
    pub(super) fn failed(&self) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(|call| !call.is_ok)
    }

    /// Returns the number of calls that have succeeded within these `seconds` of the run.
    pub(super) fn successes(&self, seconds: Range<u32>) -> u32 {
        let time = STEP * STEPS_A_SECOND * seconds.start..STEP * STEPS_A_SECOND * seconds.end;
        self.calls.iter().map(|call| u32::from(call.is_ok && time.contains(&call.ended_at))).sum()
    }

    pub(super) fn successes_a_second(&self, seconds: Range<u32>) -> u32 {
        self.successes(seconds.clone()) / (seconds.end - seconds.start)
    }

    /// Offers the load for `seconds` more.
    pub(super) fn go_on(&mut self, seconds: u32) {
        for _ in 0..seconds * STEPS_A_SECOND {
            let made_by = |rate: u32, steps: u32| rate * steps / STEPS_A_SECOND;
            let count = match self.load.arrivals {
                Arrivals::Open(rate) => made_by(rate, self.steps + 1) - made_by(rate, self.steps),
                Arrivals::Closed(most) => most - self.pair.a.calls_open(),
            };
            (0..count).for_each(|_| self.call(self.load.timeout));
            self.step();
        }
    }

    /// Runs until every call has ended, and makes no further one.
    pub(super) fn finish(&mut self) {
        while !self.open.is_empty() {
            self.step();
        }
    }

    /// Makes one call. The first byte of its request says whether its handler hangs.
    pub(super) fn call(&mut self, deadline: Option<Duration>) {
        let made_at = STEP * self.steps;
        let hangs = self.rng.below(1_000) < self.load.hanging_per_mille;
        let body = vec![u8::from(hangs); self.load.request_len.max(1)];
        let service = if hangs && self.load.hangs_in_other_service { "other" } else { "echo" };
        let call =
            self.pair.a.request(self.pair.now, Request { service, deadline, ..request(&body) });
        let call = call.expect("taken");
        self.open.insert(call, Call { made_at, hangs, ended_at: Duration::MAX, is_ok: false });
        self.cancels.extend(self.load.outer_timeout.map(|timeout| (made_at + timeout, call)));
    }

    fn end(&mut self, call: CallId, is_ok: bool) {
        let ended_at = STEP * self.steps;
        self.calls.extend(self.open.remove(&call).map(|call| Call { ended_at, is_ok, ..call }));
    }

    fn step(&mut self) {
        self.steps += 1;
        self.pair.now = later(self.pair.now, STEP);
        let time = STEP * self.steps;
        let now = self.pair.now;
        while let Some(&(_, call)) = self.cancels.front().filter(|(at, _)| *at <= time) {
            self.cancels.pop_front();
            if self.pair.a.cancel(now, call) {
                self.end(call, false);
            }
        }
        self.pair.a.handle_timeout(now);
        if !self.load.pause.contains(&time) {
            self.pair.b.handle_timeout(now);
            let later = self.running.split_off(&(time + MS));
            let answer = vec![0; self.load.answer_len];
            for id in core::mem::replace(&mut self.running, later).into_values().flatten() {
                // Ignore the error, because the caller may have cancelled the call.
                _ = self.pair.b.respond(now, id, Ok(answer[..].into()));
            }
            let Pair { a, b, .. } = &mut self.pair;
            let [there, back] = &mut self.lines;
            carry(now, b, back, self.load.bandwidth, a);
            carry(now, a, there, self.load.bandwidth, b);
            self.start_handlers(time);
        }
        for event in events(&mut self.pair.a) {
            if let Event::Response { call, result, held, .. } = event {
                self.pair.a.release(now, held);
                self.end(call, result.is_ok());
                self.refusal =
                    result.err().filter(|it| it.code == Code::Overloaded).or(self.refusal.take());
            }
        }
    }

    fn start_handlers(&mut self, time: Duration) {
        let Load { takes, spread_per_cent: spread, .. } = self.load;
        for event in events(&mut self.pair.b) {
            if let Event::Request { id, body, .. } = event
                && body[0] == 0
            {
                let takes = takes * (100 - spread + self.rng.below(2 * spread + 1)) / 100;
                self.running.entry(time + takes).or_default().push(id);
            }
        }
    }
}

/// Lets `from` write while its socket has space, and delivers one step's bytes of `line` to `to`.
fn carry(
    now: Now,
    from: &mut End,
    line: &mut VecDeque<u8>,
    bandwidth: Option<usize>,
    to: &mut End,
) {
    let mut out = Transmit::new();
    while (bandwidth.is_none() || line.len() < SOCKET_LEN) && from.poll_transmit(now, &mut out) > 0
    {
        line.extend(&write(&mut out));
    }
    let len = bandwidth.map_or(usize::MAX, |it| it / STEPS_A_SECOND as usize).min(line.len());
    let (first, second) = line.as_slices();
    deliver(to, now, &first[..len.min(first.len())], usize::MAX);
    deliver(to, now, &second[..len.saturating_sub(first.len())], usize::MAX);
    line.drain(..len);
}
