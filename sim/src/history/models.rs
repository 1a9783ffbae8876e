//! Ready-made models for common services: a register and a key-value store.

use std::collections::BTreeMap;

use chinwag::protocol::id::fnv1a;

use super::Model;

/// The model of a register that holds one value.
pub enum Register {}

/// An operation on a [`Register`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterOp {
    /// A read. Its answer is the current value, if there is one.
    Read,
    /// A write of this value. Its answer is empty.
    Write(u64),
    /// A write of the second number if the current value equals the first. Its answer is the
    /// previous value.
    CompareAndSet(u64, u64),
}

impl Model for Register {
    type State = Option<u64>;
    type Op = RegisterOp;
    type Answer = Option<u64>;

    fn apply(state: &mut Option<u64>, op: &RegisterOp) -> Option<u64> {
        match *op {
            RegisterOp::Read => *state,
            RegisterOp::Write(value) => {
                *state = Some(value);
                None
            }
            RegisterOp::CompareAndSet(expected, value) => {
                let before = *state;
                if before == Some(expected) {
                    *state = Some(value);
                }
                before
            }
        }
    }
}

/// The model of a key-value store, in which each key is an independent register.
pub enum KeyValue {}

/// An operation on a [`KeyValue`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyValueOp {
    /// A read of a key. Its answer is the key's value, if it has one.
    Get(String),
    /// A write of a key and its value. Its answer is the previous value.
    Put(String, String),
    /// The removal of a key. Its answer is the previous value.
    Delete(String),
}

impl KeyValueOp {
    fn key(&self) -> &str {
        match self {
            Self::Get(key) | Self::Put(key, _) | Self::Delete(key) => key,
        }
    }
}

impl Model for KeyValue {
    type State = BTreeMap<String, String>;
    type Op = KeyValueOp;
    type Answer = Option<String>;

    fn apply(state: &mut BTreeMap<String, String>, op: &KeyValueOp) -> Option<String> {
        match op {
            KeyValueOp::Get(key) => state.get(key).cloned(),
            KeyValueOp::Put(key, value) => state.insert(key.clone(), value.clone()),
            KeyValueOp::Delete(key) => state.remove(key),
        }
    }

    fn part(op: &KeyValueOp) -> u64 {
        fnv1a(op.key().as_bytes())
    }
}
