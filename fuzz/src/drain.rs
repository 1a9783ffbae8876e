//! A leave whose work, guards and peers come and go at any time (`docs/protocol.md` §4.11.5,
//! §5.9.5).
//!
//! The oracle lists the reasons that the protocol gives for waiting in each phase. The drain must
//! wait exactly while one of them holds, and its timer must fire when the last one lapses.

use std::time::Duration;

use chinwag_core::__driver::drain::{Connections, Drain, OpenWork, Phase};
use chinwag_core::rpc::Config;
use chinwag_core::time::Instant;

use crate::input::Input;

const NANOSECOND: Duration = Duration::from_nanos(1);
/// The milliseconds from which steps of time and settings are drawn.
const TIMES: [u64; 8] = [1, 100, 500, 2_000, 5_000, 8_000, 30_000, 3_600_000];

/// Runs the steps that `data` encodes, and then lets the leave run out of time.
pub fn run(data: &[u8]) {
    let input = &mut Input::new(data);
    let (drain_timeout, keepalive_calls) = (time(input), time(input));
    let mut node = Leaver::new(Config { drain_timeout, keepalive_calls, ..Config::default() });
    while !input.is_empty() {
        node.step(input);
        // A driver can be late, and then sees several changes at once.
        if input.bit() {
            node.poll();
        }
    }
    node.leave();
    node.finish();
    node.acknowledge();
    node.poll();
    while let Some(timeout) = node.drain.poll_timeout() {
        node.now = timeout;
        node.poll();
    }
    assert_eq!(node.drain.phase(), Phase::Left, "stuck work holds the leave for ever");
}

fn time(input: &mut Input<'_>) -> Duration {
    Duration::from_millis(input.one_of(&TIMES))
}

/// A drain, and the oracle's own record of its inputs.
struct Leaver {
    config: Config,
    drain: Drain,
    now: Instant,
    work: OpenWork,
    begun_at: Option<Instant>,
    announced_at: Option<Instant>,
    may_finish: bool,
    is_evicted: bool,
    is_acknowledged: bool,
}

impl Leaver {
    fn new(config: Config) -> Self {
        Self {
            drain: Drain::new(&config),
            config,
            now: Instant::ZERO,
            work: OpenWork::default(),
            begun_at: None,
            announced_at: None,
            may_finish: false,
            is_evicted: false,
            is_acknowledged: false,
        }
    }

    fn step(&mut self, input: &mut Input<'_>) {
        use Connections::{AwaitingPeers, Busy, Finished};
        let (work, now) = (&mut self.work, self.now);
        match input.below(19) {
            0 => self.leave(),
            1 => self.acknowledge(),
            2 => {
                self.drain.handle_evicted(now);
                self.begun_at.get_or_insert(now);
                self.is_evicted = true;
            }
            3 => self.now = now + time(input),
            4 => self.now = now.max(self.drain.poll_timeout().unwrap_or(now)),
            5 => work.guards.before_announcement ^= true,
            6 => work.guards.with_handlers ^= true,
            7 => work.guards.after_handlers ^= true,
            8 => work.has_handlers ^= true,
            9 => work.has_calls ^= true,
            10 => work.connections = input.one_of(&[Finished, AwaitingPeers, Busy]),
            11 => work.awaited_peers_heard_at = input.bit().then_some(now),
            12 => work.awaits_hello_since = input.bit().then_some(now),
            13 => work.round_trip_max = Duration::from_nanos(input.uneven()),
            14 => work.guards.last ^= true,
            15 => self.finish(),
            16 => work.guards.late ^= true,
            17 => work.has_own_calls ^= true,
            _ => work.is_cut_off ^= true,
        }
    }

    fn leave(&mut self) {
        self.drain.leave(self.now);
        self.begun_at.get_or_insert(self.now);
    }

    fn finish(&mut self) {
        self.drain.finish();
        self.may_finish = true;
    }

    fn acknowledge(&mut self) {
        self.drain.handle_acknowledged();
        self.is_acknowledged = true;
    }

    fn poll(&mut self) {
        loop {
            let (phase, must_wait) = (self.drain.phase(), self.must_wait(self.now));
            let next = self.drain.poll_phase(self.now, &self.work);
            crate::log(|| format!("{:?} {phase:?} -> {next:?}: {:?}", self.now, self.work));
            assert_eq!(next.is_none(), must_wait, "the wait in {phase:?} is wrong");
            let Some(next) = next else { break };
            assert_eq!(next as u8, phase as u8 + 1, "a phase is skipped");
            self.announced_at.get_or_insert(self.now);
        }
        let timeout = self.drain.poll_timeout();
        let last_moment = timeout.unwrap_or(Instant::FAR_FUTURE) - NANOSECOND;
        assert!(self.must_wait(last_moment), "the timer is late or missing");
        assert!(timeout.is_none_or(|at| !self.must_wait(at)), "the timer is early");
    }

    /// Returns whether the protocol gives a reason to stay in the present phase at `now`.
    fn must_wait(&self, now: Instant) -> bool {
        let (Self { config, work, .. }, secs) = (self, Duration::from_secs);
        let is_within = |time, since: Option<Instant>| since.is_some_and(|at| now.since(at) < time);
        let has_time = is_within(config.drain_timeout, self.begun_at);
        let awaits_work = has_time && !self.is_evicted;
        let heard_at = work.awaited_peers_heard_at.max(self.announced_at);
        let awaits_peers = !work.is_cut_off && is_within(config.keepalive_calls, heard_at);
        let unreserved = config.drain_timeout - secs(2).min(config.drain_timeout / 4);
        let (is_late, guards) = (!is_within(unreserved, self.begun_at), work.guards);
        let has_guards = guards.with_handlers || guards.after_handlers || guards.late;
        match self.drain.phase() {
            Phase::Serving => self.begun_at.is_none(),
            Phase::Begun => {
                awaits_work && work.guards.before_announcement && is_within(secs(5), self.begun_at)
            }
            Phase::Announced => {
                let is_reserved = is_late && (guards.after_handlers || guards.last);
                let has_work = work.has_handlers
                    || work.has_own_calls && is_within(config.drain_timeout / 3, self.announced_at)
                    || work.guards.with_handlers
                    || !self.is_acknowledged
                    || awaits_peers && work.awaited_peers_heard_at.is_some();
                awaits_work && has_work && !is_reserved
            }
            Phase::HandlersEnded => awaits_work && has_guards && !is_late,
            Phase::GuardsEnded => awaits_work && (has_guards || guards.last),
            Phase::WorkEnded => !self.may_finish,
            Phase::Drained => has_time && work.has_calls,
            Phase::Closing => {
                let hello_wait = Duration::from_millis(500) + 4 * work.round_trip_max;
                let is_open = work.has_calls
                    || work.connections == Connections::Busy
                    || work.connections == Connections::AwaitingPeers && awaits_peers
                    || !work.is_cut_off && is_within(hello_wait, work.awaits_hello_since);
                !self.is_acknowledged || has_time && is_open
            }
            Phase::Left => true,
            phase => unreachable!("the oracle does not know {phase:?}"),
        }
    }
}
