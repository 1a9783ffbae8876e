//! [`Intake`]: the receiving end of a channel (`docs/protocol.md` §5.6.3).

use crate::rpc::types::status::Code;
use crate::rpc::wire::numbered::{Label, Receipt};

/// The receiver's state of one channel: the next message number that it expects, and the messages
/// that it has settled (started or refused). The driver queues the messages that it takes, and
/// settles them in that order.
#[derive(Clone, Debug, Default)]
pub struct Intake {
    next: u64,
    receipt: Receipt,
}

/// The position of an arriving message relative to the messages already taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// The message is the next in order. [Take](Intake::take) it, or answer with a
    /// [dropped](Receipt::dropped) receipt.
    Next,
    /// The message is a duplicate of one already taken. Answer with the current receipt.
    Copy,
    /// An earlier message is missing. Answer with a [dropped](Receipt::dropped) receipt.
    Early,
}

impl Intake {
    /// Returns whether the message with this label is the next in order, a duplicate, or too early.
    pub const fn judge(&self, label: Label) -> Arrival {
        if label.number < self.next {
            Arrival::Copy
        } else if label.number == self.next || label.is_oldest {
            Arrival::Next
        } else {
            Arrival::Early
        }
    }

    /// Records a message that is [next](Arrival::Next) as taken, so that the following number is
    /// expected.
    pub fn take(&mut self, label: Label) {
        debug_assert_eq!(self.judge(label), Arrival::Next, "the driver has asked");
        self.next = label.number.saturating_add(1);
    }

    /// Records the outcome of the oldest unsettled message, `number`: its handler has started, or
    /// it was refused with the code in `refusal`.
    pub fn settle(&mut self, number: u64, refusal: Option<Code>) {
        self.receipt.settled = number.saturating_add(1);
        if refusal.is_some() {
            self.receipt.refused_end = self.receipt.settled;
            self.receipt.refused_count += 1;
            self.receipt.code = refusal;
        }
    }

    /// Returns the receipt that acknowledges the settled messages to the sender.
    pub const fn receipt(&self) -> Receipt {
        self.receipt
    }
}
