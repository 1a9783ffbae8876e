//! Clusters in which nodes call each other, pause, leave, die and restart at random.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use super::net::{Net, Setup, id, request};
use super::{millis, secs};
use crate::drain::LEAVING;
use crate::rpc::{Request, Status};
use crate::stack::Call;

const HOSTS: usize = 5;

/// A call that has begun. Its body is `len` copies of `byte`.
struct Made {
    to: usize,
    byte: u8,
    len: usize,
    /// Whether the called process was killed, or the caller may have called its earlier run.
    may_be_lost: bool,
}

#[derive(Debug, Default)]
struct Counts {
    answers: usize,
    /// The answers that arrived while either node was leaving.
    answers_in_leaves: usize,
    kills: usize,
    exits: usize,
}

struct Story {
    seed: u64,
    net: Net,
    made: [BTreeMap<Call, Made>; HOSTS],
    /// Whether any process of each host was killed.
    was_killed: [bool; HOSTS],
}

impl Story {
    fn run(seed: u64, counts: &mut Counts) {
        let setup =
            Setup { is_sealed: seed % 4 == 1, is_certified: seed % 3 == 2, ..Setup::default() };
        let net = Net::joined(seed, HOSTS, setup);
        let mut story = Self { seed, net, made: Default::default(), was_killed: [false; HOSTS] };
        for _ in 0..60 {
            story.step(counts);
            let pause = [1, 1, 5, 300][story.net.rng.index(4)];
            story.net.run_for(millis(pause));
            story.check_responses(counts);
        }

        for host in 0..HOSTS {
            story.net.hosts[host].echoes = true;
            story.net.answer(host);
        }
        let has_settled = |net: &Net| {
            let mut running = net.hosts.iter().filter(|host| host.is_running);
            running.all(|host| !host.stack.membership().has_left()) && net.has_converged()
        };
        assert!(story.net.run_until(secs(120), has_settled), "seed {seed}: views differ");
        story.net.run_for(secs(31));
        story.check_responses(counts);

        for (host, made) in story.net.hosts.iter().zip(&story.made) {
            counts.exits += usize::from(host.has_exited);
            assert!(made.is_empty(), "seed {seed}: {:?} never end", made.keys());
            assert!(!host.is_running || host.stack.router.calls.is_empty(), "seed {seed}");
        }
    }

    fn step(&mut self, counts: &mut Counts) {
        let net = &mut self.net;
        let now = net.now;
        let host = net.rng.index(HOSTS);
        // The first node stays, so that a seed is always there.
        let may_end = host > 0;

        if !net.hosts[host].is_running {
            assert!(self.made[host].is_empty(), "seed {}: calls end before the exit", self.seed);
            counts.exits += usize::from(net.hosts[host].has_exited);
            net.hosts[host] = net.boot(host);
            return;
        }
        match net.rng.index(16) {
            0 if may_end => {
                net.kill(host);
                counts.kills += 1;
                self.was_killed[host] = true;
                self.made[host].clear();
                let calls = self.made.iter_mut().flat_map(BTreeMap::values_mut);
                calls.for_each(|made| made.may_be_lost |= made.to == host);
            }
            1 | 2 if may_end => {
                self.call_some(host);
                self.net.hosts[host].stack.leave(now);
            }
            3 => net.hosts[host].busy_until = now.mono + millis(300),
            4..=6 => {
                net.hosts[host].echoes ^= true;
                net.answer(host);
            }
            _ => self.call_some(host),
        }
    }

    fn call_some(&mut self, host: usize) {
        let net = &mut self.net;
        for _ in 0..4 {
            let to = net.rng.index(HOSTS);
            let byte = net.rng.next_u64().to_le_bytes()[0];
            let len = [0, 40, 9_000, 70_000][net.rng.index(4)];
            let body = vec![byte; len];
            let deadline = [None, Some(secs(60))][net.rng.index(2)];
            let request = Request { deadline, ..request(&body) };
            if let Ok(call) = net.hosts[host].stack.call(net.now, id(to), request) {
                let may_be_lost = self.was_killed[to];
                self.made[host].insert(call, Made { to, byte, len, may_be_lost });
            }
        }
    }

    fn check_responses(&mut self, counts: &mut Counts) {
        let seed = self.seed;
        let is_leaving: Vec<_> =
            self.net.hosts.iter().map(|host| host.stack.membership().has_left()).collect();
        for (from, host) in self.net.hosts.iter_mut().enumerate() {
            for (call, result) in core::mem::take(&mut host.responses) {
                let made = self.made[from].remove(&call).expect("a response has its call");
                match result {
                    Ok(body) => {
                        assert!(body == vec![made.byte; made.len], "seed {seed}: a wrong answer");
                        counts.answers += 1;
                        counts.answers_in_leaves +=
                            usize::from(is_leaving[from] || is_leaving[made.to]);
                    }
                    Err(status) => assert!(
                        made.may_be_lost || is_refusal(&status),
                        "seed {seed}: the answer of {} to {from} is lost: {status}",
                        made.to
                    ),
                }
            }
        }
    }
}

/// Returns whether the call has failed without running, so that no answer was lost.
fn is_refusal(status: &Status) -> bool {
    status.never_sent() || (status.message == LEAVING && !status.may_have_run())
}

fn run(seeds: core::ops::Range<u64>) {
    let mut counts = Counts::default();
    seeds.for_each(|seed| Story::run(seed, &mut counts));
    let Counts { answers, answers_in_leaves, kills, exits } = counts;
    assert!(answers.min(answers_in_leaves).min(kills).min(exits) > 0, "{counts:?}");
}

#[test]
fn views_converge_every_call_ends_and_a_leave_loses_no_answer() {
    run(0..3);
}

#[test]
#[ignore = "slow"]
fn many_seeds_converge_end_every_call_and_lose_no_answer() {
    run(3..100);
}
