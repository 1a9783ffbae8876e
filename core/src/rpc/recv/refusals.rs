//! [`Refusals`]: counts the requests that a connection answers itself, for the driver's metrics.
//!
//! They are no events, because a full queue of events is one reason for a refusal.

use alloc::collections::BTreeMap;

use crate::rpc::types::status::Code;

/// The peer's calls of one method that a connection has refused with one code.
#[derive(Clone, Copy, Debug)]
pub struct RefusedCalls {
    /// The peer's number for the method.
    pub method_id: u16,
    /// The code with which the calls were answered.
    pub code: Code,
    /// The number of calls.
    pub count: u64,
}

/// The counts that the driver has not taken yet, by method and code. `methods_max` bounds them.
#[derive(Debug, Default)]
pub(crate) struct Refusals(BTreeMap<(u16, u16), u64>);

impl Refusals {
    pub(crate) fn add(&mut self, method_id: u16, code: Code) {
        *self.0.entry((method_id, code.get())).or_default() += 1;
    }

    #[inline]
    pub(crate) fn pop(&mut self) -> Option<RefusedCalls> {
        let ((method_id, code), count) = self.0.pop_first()?;
        Some(RefusedCalls { method_id, code: Code::from_raw(code), count })
    }
}
