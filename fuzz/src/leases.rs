//! Target `leases`: three voters and three holders of two slots. Messages are lost, late and
//! repeated, machines pause and restart, and clocks err as far as the promise allows.
//!
//! No slot may be held twice, tokens must rise, and an heir must follow its predecessor directly.
//! After the faults, every slot must get a holder that lasts.

use std::time::Duration;

use chinwag_core::time::{Instant, Now, WallTime};
use chinwag_leases::machine::{Answer, Ask, Event, Holder, Term, Ticket, Voter};

use crate::input::Input;
use crate::log;

const TERM: Term = Term(Duration::from_secs(4));
const T: u64 = 4_000_000_000;
const W: u64 = T / 8;
const SLOTS: u32 = 2;
const NODES: usize = 3;
const ALL_LINKS: u16 = u16::MAX;

/// Counts of the events in one run, so that a test can check that its inputs reach the rules.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reached {
    /// Leases on vacant slots.
    pub won: u64,
    /// Leases of heirs.
    pub inherited: u64,
    /// Leases that were not renewed in time.
    pub lapsed: u64,
}

#[derive(Clone, Copy)]
struct Clock {
    /// Hundredths of true time.
    rate: u64,
    wall_ahead: u64,
}

impl Clock {
    fn at(self, now: u64) -> Now {
        let mono = Instant::from_nanos(now / 100 * self.rate);
        Now { mono, wall: WallTime::from_nanos(now + self.wall_ahead) }
    }
}

struct Asker {
    holder: Holder,
    clock: Clock,
    /// The call to each voter that is under way.
    calls: [Option<Call>; NODES],
    leases: Vec<Ticket>,
    /// The lease that it is to inherit, for each slot.
    heir_of: [Option<Ticket>; SLOTS as usize],
}

enum Call {
    Asked(Vec<(Ask, Ticket)>),
    Answered(Answer),
}

struct World {
    now: u64,
    voters: [(Voter, Clock); NODES],
    askers: [Asker; NODES],
    /// Messages whose callers have given up, or that arrive again, with their voters.
    strays: Vec<(usize, Vec<(Ask, Ticket)>)>,
    /// Leases that were passed, and can be offered at any later time.
    passed: Vec<Ticket>,
    latest: [Option<Ticket>; SLOTS as usize],
    starts: u64,
    was_set_back: bool,
    reached: Reached,
}

/// Runs the story in `data`.
///
/// # Panics
/// If the machines break their promise.
pub fn run(data: &[u8]) -> Reached {
    let mut input = Input::new(data);
    let mut clock = |far| {
        let wall_ahead = T + input.one_of(&[0, W / 2, W, far]);
        Clock { rate: input.one_of(&[100, 99, 101]), wall_ahead }
    };
    let voters = [W, W, 20 * T].map(&mut clock).map(|it| (Voter::new(it.at(0), TERM), it));
    let askers = [1, 2, 3].map(|seed| Asker::new(clock(20 * T), seed));
    let mut world = World {
        now: 2 * T,
        voters,
        askers,
        strays: Vec::new(),
        passed: Vec::new(),
        latest: Default::default(),
        starts: 3,
        was_set_back: false,
        reached: Reached::default(),
    };
    while !input.is_empty() {
        world.step(&mut input);
    }
    let reached = world.reached;
    world.settle();
    reached
}

impl Asker {
    fn new(clock: Clock, seed: u64) -> Self {
        let mut holder = Holder::new(TERM, NODES, SLOTS, seed);
        holder.compete(|_| true);
        let (calls, heir_of) = Default::default();
        Self { holder, clock, calls, leases: Vec::new(), heir_of }
    }
}

impl World {
    fn step(&mut self, input: &mut Input<'_>) {
        let (kind, a, v) = (input.below(20), input.below(NODES), input.below(NODES));
        log(|| format!("{} ns: step {kind} with asker {a} and voter {v}", self.now));
        let (now, asker) = (self.askers[a].clock.at(self.now).mono, &mut self.askers[a]);
        match kind {
            0..=4 => {
                let any = u64::from(input.u16()) * (T >> 16);
                self.now += input.one_of(&[T / 100, W / 2, W, W, T / 2, T - W, T * 99 / 100, any]);
                self.exchange(input.u16() | input.u16(), input.u16() | input.u16());
            }
            5 => self.exchange(ALL_LINKS, ALL_LINKS),
            6 | 7 => self.exchange(input.u16(), input.u16()),
            8 => self.exchange(7 << (a * NODES), ALL_LINKS),
            9 => {
                if let Some(Call::Asked(asks)) = asker.calls[v].take() {
                    self.strays.push((v, asks));
                }
                asker.holder.handle_answer(now, v, None);
            }
            10 if !self.strays.is_empty() => {
                let (v, asks) = self.strays[input.below(self.strays.len().min(256))].clone();
                self.vote(v, &asks);
            }
            11 | 12 => self.restart_voter(v, input.bit()),
            13 => {
                self.starts += 1;
                *asker = Asker::new(asker.clock, self.starts);
            }
            14 => match input.u8() {
                224.. => asker.holder.withdraw(),
                wanted => asker.holder.compete(|slot| wanted >> slot & 1 == 1),
            },
            15 if !asker.leases.is_empty() => {
                let ticket = asker.leases.remove(input.below(asker.leases.len().min(256)));
                asker.holder.release(now, ticket);
            }
            16 | 17 if !asker.leases.is_empty() => {
                let ticket = asker.leases[asker.leases.len() - 1];
                asker.holder.pass(ticket);
                self.passed.push(ticket);
                self.offer(v, ticket);
            }
            18 if !self.passed.is_empty() => {
                self.offer(a, self.passed[input.below(self.passed.len().min(256))]);
            }
            19 => self.now += T / 200,
            _ => {}
        }
    }

    /// Calls go to one run of a voter. Once, the last voter's clock is set back by almost `T`/2.
    fn restart_voter(&mut self, v: usize, is_set_back: bool) {
        self.strays.retain(|(to, _)| *to != v);
        for Asker { holder, clock, calls, .. } in &mut self.askers {
            if calls[v].take_if(|call| matches!(call, Call::Asked(_))).is_some() {
                holder.handle_answer(clock.at(self.now).mono, v, None);
            }
        }
        let (voter, clock) = &mut self.voters[v];
        if v == NODES - 1 && is_set_back && !std::mem::replace(&mut self.was_set_back, true) {
            clock.wall_ahead -= T * 48 / 100;
        }
        *voter = Voter::new(clock.at(self.now), TERM);
    }

    fn offer(&mut self, to: usize, ticket: Ticket) {
        self.advance(to);
        let heir = &mut self.askers[to];
        if heir.holder.inherit(heir.clock.at(self.now).mono, ticket) {
            heir.heir_of[ticket.slot as usize] = Some(ticket);
        }
    }

    fn vote(&mut self, v: usize, asks: &[(Ask, Ticket)]) -> Answer {
        let (voter, clock) = &mut self.voters[v];
        let answer = voter.handle_asks(clock.at(self.now), ("slots", SLOTS), asks);
        log(|| format!("  voter {v}: {asks:?} -> {answer:?}"));
        answer.expect("the name is within the limits")
    }

    /// Delivers the asks and then the answers on the links whose bits are set. An asker without
    /// such a link is paused.
    fn exchange(&mut self, asks: u16, answers: u16) {
        for a in (0..NODES).filter(|a| asks >> (a * NODES) & 7 != 0) {
            self.advance(a);
            for v in 0..NODES {
                let is_set = |links: u16| links >> (a * NODES + v) & 1 == 1;
                let call = match self.askers[a].calls[v].take() {
                    Some(Call::Asked(it)) if is_set(asks) => {
                        Some(Call::Answered(self.vote(v, &it)))
                    }
                    call => call,
                };
                let asker = &mut self.askers[a];
                match call {
                    Some(Call::Answered(answer)) if is_set(answers) => {
                        asker.holder.handle_answer(asker.clock.at(self.now).mono, v, Some(&answer));
                        self.advance(a);
                    }
                    call => asker.calls[v] = call,
                }
            }
        }
    }

    /// Lets an asker do what is due, and judges the result.
    fn advance(&mut self, a: usize) {
        let asker = &mut self.askers[a];
        let now = asker.clock.at(self.now);
        asker.holder.handle_timeout(now);
        while let Some(event) = asker.holder.poll_event() {
            log(|| format!("  asker {a}: {event:?}"));
            self.reached.lapsed += u64::from(matches!(event, Event::Lapsed(_)));
            let (Event::Won(ticket) | Event::Inherited(ticket)) = event else { continue };
            let before = self.latest[ticket.slot as usize].replace(ticket);
            assert!(before.is_none_or(|it| it.token < ticket.token), "a token has not risen");
            if event == Event::Inherited(ticket) {
                assert_eq!(asker.heir_of[ticket.slot as usize], before, "an heir has stale state");
                self.reached.inherited += 1;
            } else {
                self.reached.won += 1;
            }
            asker.leases.push(ticket);
        }
        for (v, call) in asker.calls.iter_mut().enumerate() {
            if let Some(asks) = asker.holder.poll_asks(now.mono, v) {
                assert!(call.replace(Call::Asked(asks)).is_none(), "two calls are under way");
            }
        }
        assert!(asker.holder.poll_timeout().is_none_or(|at| at > now.mono), "a deadline is past");
        for slot in 0..SLOTS {
            // This also catches a lease that has come back after its lapse and a later one's end.
            let is_latest = |held| Some(held) == self.latest[slot as usize];
            assert!(self.held(slot).all(is_latest), "slot {slot} is held twice");
        }
    }

    fn held(&self, slot: u32) -> impl Iterator<Item = Ticket> {
        self.askers.iter().filter_map(move |it| it.holder.held(it.clock.at(self.now).mono, slot))
    }

    /// Ends the faults. The first asker alone competes, and drops each lease that is ending.
    fn settle(&mut self) {
        for asker in &mut self.askers {
            asker.holder.withdraw();
        }
        self.askers[0].holder.compete(|_| true);
        let (mut steady, mut since) = (Vec::new(), self.now);
        for _ in 0..400 {
            self.now += W / 2;
            self.exchange(ALL_LINKS, ALL_LINKS);
            for Asker { holder, clock, leases, .. } in &mut self.askers {
                let now = clock.at(self.now).mono;
                let ending: Vec<_> =
                    leases.extract_if(.., |it| holder.is_ending(now, *it)).collect();
                ending.into_iter().for_each(|ticket| holder.release(now, ticket));
            }
            let held: Vec<_> = (0..SLOTS).flat_map(|slot| self.held(slot)).collect();
            if held.len() < SLOTS as usize || held != steady {
                (steady, since) = (held, self.now);
            } else if self.now > since + T + W {
                return;
            }
        }
        panic!("slots have no lasting holder");
    }
}
