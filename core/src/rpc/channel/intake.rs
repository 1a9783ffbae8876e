//! [`Intake`]: the receiving end of a channel (`docs/protocol.md` §5.6.3).

use crate::rpc::types::status::Code;
use crate::rpc::wire::numbered::{Label, Receipt};

/// The numbers that a receiver has taken and settled of one channel. The driver queues the messages
/// that it takes, and settles them in that order.
#[derive(Clone, Debug, Default)]
pub struct Intake {
    next: u64,
    receipt: Receipt,
}

/// The place of a message that has arrived, relative to those taken before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// [Take](Intake::take) it, or answer with a [dropped](Receipt::dropped) receipt.
    Next,
    /// It was taken before. Answer with the receipt.
    Copy,
    /// An earlier message is missing. Answer with a [dropped](Receipt::dropped) receipt.
    Early,
}

impl Intake {
    /// Returns what to do with a message that has this label.
    pub const fn judge(&self, label: Label) -> Arrival {
        if label.number < self.next {
            Arrival::Copy
        } else if label.number == self.next || label.is_oldest {
            Arrival::Next
        } else {
            Arrival::Early
        }
    }

    /// Takes a message that is [next](Arrival::Next).
    pub fn take(&mut self, label: Label) {
        debug_assert_eq!(self.judge(label), Arrival::Next, "the driver has asked");
        self.next = label.number.saturating_add(1);
    }

    /// Settles the oldest message that was taken: it has begun, or was refused with this code.
    pub fn settle(&mut self, number: u64, refusal: Option<Code>) {
        self.receipt.settled = number.saturating_add(1);
        if refusal.is_some() {
            self.receipt.refused_end = self.receipt.settled;
            self.receipt.refused_count += 1;
            self.receipt.code = refusal;
        }
    }

    /// Returns the report for the sender.
    pub const fn receipt(&self) -> Receipt {
        self.receipt
    }
}
