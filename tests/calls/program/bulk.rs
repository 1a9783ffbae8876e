//! [`Bulk`]: many or large operations of one kind, beyond every window and budget.
//!
//! They have a long timeout and meet no fault, so the judge excuses no failure of theirs.

use std::time::Duration;

use chinwag::protocol::rpc::Priority;
use chinwag_sim::millis;
use futures_util::{StreamExt, stream};

use super::attempt::Manner;
use super::body::ID_LEN;
use super::load::Load;
use super::op::{Host, Kind, Letter, NODES, Order, Timeout};
use super::plan::Dice;
use super::record::Trouble;

const KIB: usize = 1024;

#[derive(Clone, Copy, Debug)]
pub(super) struct Bulk {
    pub(super) from: Host,
    pub(super) order: Order,
    count: usize,
    /// How many operations are open at once.
    concurrency: usize,
    /// The pause after each of the first ten results, in which no operation is polled.
    pause: Duration,
    priority: Priority,
}

impl Bulk {
    /// Draws up to `count_max` operations, which together move about ten times `len_max` at most.
    pub(super) fn draw(dice: &mut Dice, count_max: usize, len_max: usize) -> Self {
        use Kind::{Call, Download, OneWay, Relay, Send, Upload};
        let [pass, job, note] = [Send(Letter::Pass), Send(Letter::Job), OneWay(Letter::Note)];
        let kind = dice.pick(&[Call, Relay, Relay, Download, Upload, pass, job, note]);
        let lens = [ID_LEN, 100, 7 * KIB, 9 * KIB, 60 * KIB, len_max / 8, len_max];
        let mut order = Order {
            len: dice.pick(&lens),
            part_len: if kind.is_call() { dice.pick(&lens) } else { 0 },
            hold: millis(dice.pick(&[0, 0, 1, 50])),
            next: dice.below(NODES),
            hops: if kind == Relay || kind == pass { 1 + dice.below(4) } else { 0 },
            ..Order::new(kind, dice.below(NODES))
        };
        if kind.is_stream() {
            (order.part_len, order.chunks) = (order.part_len.min(60 * KIB), dice.among(1..9));
        }
        let bytes = order.len + order.chunks.max(1) * order.part_len + KIB;
        let fitting = 10 * len_max / (bytes * (order.hops as usize + 1));
        let count = dice.among(0..count_max).min(fitting).max(1);
        let concurrency = if kind.is_call() { dice.pick(&[8, count, count]) } else { 1 };
        let pause = millis(dice.pick(&[0, 5, 2_500]));
        let priority = Priority::Normal;
        Self { from: dice.below(NODES), order, count, concurrency, pause, priority }
    }

    /// Returns the same operations, which are background calls in a third of the draws.
    pub(super) fn with_drawn_priority(self, dice: &mut Dice) -> Self {
        let priority = dice.pick(&[Priority::Normal, Priority::Normal, Priority::Background]);
        Self { priority, ..self }
    }

    pub(super) async fn run(self, load: Load) {
        // The program's other callers may miss their shorter timeouts meanwhile.
        load.record.open(Trouble::Overload);
        let clients = load.clients(Timeout::Long).with_priority(self.priority);
        let attempts = (0..self.count).map(|_| clients.attempt(self.order, Manner::Await));
        let mut results = stream::iter(attempts).buffered(self.concurrency).enumerate();
        while let Some((index, ())) = results.next().await {
            if index < 10 {
                load.party.runtime().sleep(self.pause).await;
            }
        }
        let flush = Order::new(Kind::Flush(self.order.kind.service()), self.order.to);
        clients.attempt(flush, Manner::Await).await;
    }
}
