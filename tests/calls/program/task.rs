//! [`Task`]: one of the program's twenty callers.

use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::rpc::Priority;
use chinwag_sim::{millis, secs};

use super::attempt::{Clients, Manner};
use super::body::{ID_LEN, LEN_MAX};
use super::op::{Host, Kind, Letter, NODES, Order, RunId, Timeout};
use super::party::Party;
use super::plan::{Burst, Dice};
use super::record::Record;

const STEPS: u32 = 5;

/// A task keeps its clients from burst to burst, for as long as its process runs.
pub(super) struct Task {
    party: Party,
    record: Arc<Record>,
    pub(super) run: RunId,
    is_timed: bool,
    kept: Vec<Clients>,
    /// A client for each node, which all tasks of the process share.
    shared: Arc<[Clients]>,
}

impl Task {
    /// Unless the task `is_timed`, it uses no timeout that a busy host can miss.
    pub(super) fn new(party: Party, record: &Arc<Record>, run: RunId, is_timed: bool) -> Self {
        let to_each = (0..NODES).map(|to| Clients::new(&party, record, run, to, Timeout::Long));
        let shared = to_each.collect();
        Self { party, record: record.clone(), run, is_timed, kept: Vec::new(), shared }
    }

    /// Returns another task of the same process.
    pub(super) fn sibling(&self, party: Party) -> Self {
        let record = self.record.clone();
        Self { party, record, kept: Vec::new(), shared: self.shared.clone(), ..*self }
    }

    /// Takes some steps, and no further one once its node leaves.
    pub(super) async fn work(mut self, burst: Burst, mut dice: Dice) -> Self {
        let dice = &mut dice;
        // On two threads, only a guard keeps a send from crossing the end of the leave.
        let node = self.party.node().filter(|_| !self.is_timed || dice.percent(10));
        let _guard = node.map(|node| node.leave_guard("a task of the program"));
        while self.kept.len() < NODES as usize {
            let to = self.kept.last().map_or(0, |last| last.to + 1);
            self.kept.push(self.clients(to, dice));
        }
        for _ in 0..STEPS {
            self.party.runtime().sleep(dice.time(2 * burst.span / STEPS)).await;
            if self.party.is_leaving() {
                break;
            }
            let to = dice.below(NODES);
            let kept = &self.kept[to as usize];
            let other = match dice.below(4) {
                0 => Some(self.clients(to, dice)),
                1 => Some(kept.cloned()),
                2 => Some(self.shared[to as usize].cloned()),
                _ => None,
            };
            let step =
                Step { party: &self.party, clients: other.as_ref().unwrap_or(kept), burst: &burst };
            step.take(dice).await;
        }
        self
    }

    fn clients(&self, to: Host, dice: &mut Dice) -> Clients {
        let timeout = match dice.below(10) {
            0 => Timeout::Short(millis(1) + dice.time(millis(60))),
            1..6 if self.is_timed => Timeout::Default,
            1..8 => Timeout::Long,
            _ => Timeout::Never,
        };
        let priority = if dice.below(4) == 0 { Priority::Background } else { Priority::Normal };
        Clients::new(&self.party, &self.record, self.run, to, timeout).with_priority(priority)
    }
}

/// One call or stream, or a series of messages and perhaps a flush.
struct Step<'a> {
    party: &'a Party,
    clients: &'a Clients,
    burst: &'a Burst,
}

impl Step<'_> {
    async fn take(&self, dice: &mut Dice) {
        match dice.below(10) {
            0..3 => self.call(Kind::Call, dice).await,
            3 => self.call(Kind::Relay, dice).await,
            // Streams without a deadline may be refused when they hold all the room.
            4 | 5 if self.clients.via.timeout != Timeout::Never => self.stream(dice).await,
            _ => self.send(dice).await,
        }
    }

    async fn call(&self, kind: Kind, dice: &mut Dice) {
        let (len, part_len) = (self.len(dice), self.len(dice));
        let len = if kind == Kind::Relay { len.max(ID_LEN) } else { len };
        let order = Order { len, part_len, ..self.order(kind, dice) };
        self.clients.attempt(order, manner(dice)).await;
    }

    async fn stream(&self, dice: &mut Dice) {
        let (kind, total) = (dice.pick(&[Kind::Download, Kind::Upload]), self.len(dice));
        let part_len = total.min(dice.pick(&[20_000, 64 * 1024]));
        let chunks = dice.among(0..4) + total / part_len.max(1);
        let hold = dice.pick(&[Duration::ZERO, millis(2)]);
        let order = Order { part_len, chunks, hold, ..Order::new(kind, self.clients.to) };
        self.clients.attempt(order, manner(dice)).await;
    }

    async fn send(&self, dice: &mut Dice) {
        let usual = dice.pick(&[Letter::Note, Letter::Note, Letter::Job, Letter::Pass]);
        let is_queued = dice.percent(25);
        for _ in 0..dice.among(1..10) {
            let letter = match (usual, dice.below(40)) {
                (Letter::Note, 0) => Letter::Banned,
                (Letter::Note, 1) => Letter::LongBanned,
                (Letter::Note, 2..8) => Letter::LongNote,
                _ => usual,
            };
            let kind = if is_queued { Kind::OneWay(letter) } else { Kind::Send(letter) };
            let len = match (letter, self.len(dice)) {
                // Services share the request budget, so large jobs in a backlog would delay others.
                (Letter::Job, _) if self.burst.has_backlog() => ID_LEN,
                (Letter::Note, len) if is_queued => len,
                (_, len) => len.max(ID_LEN),
            };
            self.clients.attempt(Order { len, ..self.order(kind, dice) }, manner(dice)).await;
            if self.party.is_leaving() {
                return;
            }
        }
        if dice.percent(70) {
            let flush = Order::new(Kind::Flush(Kind::Send(usual).service()), self.clients.to);
            self.clients.attempt(flush, manner(dice)).await;
        }
    }

    fn order(&self, kind: Kind, dice: &mut Dice) -> Order {
        let longest = if self.burst.span < secs(1) { millis(10) } else { millis(60) };
        let hold = if dice.percent(50) { dice.time(longest) } else { Duration::ZERO };
        Order { hold, next: dice.below(NODES), ..Order::new(kind, self.clients.to) }
    }

    fn len(&self, dice: &mut Dice) -> usize {
        if dice.percent(self.burst.large) {
            return dice.among(60_000..LEN_MAX + LEN_MAX / 8).min(LEN_MAX);
        }
        match dice.below(10) {
            0 => dice.pick(&[0, 0, 1, 7]),
            // Around the size above which a body draws on the request budget.
            1 => dice.among(8_180..8_200),
            2 => dice.among(200..30_000),
            _ => dice.among(ID_LEN..200),
        }
    }
}

fn manner(dice: &mut Dice) -> Manner {
    let longest = dice.pick(&[millis(1), millis(30)]);
    let time = dice.time(longest);
    match dice.below(20) {
        0 => Manner::PollOnce,
        1 | 2 => Manner::Race(time),
        3 => Manner::Neglect(4 * time),
        4 => Manner::Forget(time),
        _ => Manner::Await,
    }
}
