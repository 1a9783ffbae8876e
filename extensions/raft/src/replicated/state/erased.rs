//! [`AnyMachine`]: the one state machine on which openraft runs for every `Replicated<S>`.
//!
//! openraft is generic, and would be compiled again for each `S`, in each crate that starts one. So
//! the values of `S` cross it in boxes, and only the
//! [`Vtable`](super::vtable::Vtable) opens them.

use std::any::Any;
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use crate::StateMachine;
use crate::replicated::bridge::Types;

const NEEDS_VTABLE: &str = "only the shell of its state machine knows the type of this value";

/// openraft's types for all replicas.
pub(crate) type AnyTypes = Types<AnyMachine>;

/// A command, output, query, answer or snapshot of some state machine.
///
/// The mutex is never locked. It makes the value `Sync`, which a snapshot need not be.
pub(crate) struct AnyValue(Mutex<Box<dyn Any + Send>>);

impl AnyValue {
    pub(crate) fn new(value: impl Any + Send) -> Self {
        Self(Mutex::new(Box::new(value)))
    }

    /// Returns the value, which must have been boxed as a `T`.
    pub(crate) fn downcast<T: Any>(self) -> T {
        let boxed = self.0.into_inner().unwrap_or_else(PoisonError::into_inner);
        *boxed.downcast().expect("a replica, its handles and its service have the same `S`")
    }
}

/// Always fails. openraft requires the trait, and never uses it.
impl Serialize for AnyValue {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(ser::Error::custom(NEEDS_VTABLE))
    }
}

/// Always fails, as `Serialize` does.
impl<'de> Deserialize<'de> for AnyValue {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(de::Error::custom(NEEDS_VTABLE))
    }
}

/// The state of a user's state machine, without its type.
pub(crate) struct AnyMachine(Box<dyn DynMachine>);

impl AnyMachine {
    pub(crate) fn new(state: impl StateMachine) -> Self {
        Self(Box::new(state))
    }
}

impl StateMachine for AnyMachine {
    /// Unused. The vtable has the name.
    const NAME: &'static str = "";
    type Command = AnyValue;
    type Output = AnyValue;
    type Query = AnyValue;
    type Answer = AnyValue;
    type Snapshot = AnyValue;

    fn apply(&mut self, command: AnyValue) -> AnyValue {
        self.0.apply_any(command)
    }

    fn query(&self, query: AnyValue) -> AnyValue {
        self.0.query_any(query)
    }

    fn snapshot(&self) -> AnyValue {
        self.0.snapshot_any()
    }

    fn restore(&mut self, snapshot: AnyValue) {
        self.0.restore_any(snapshot);
    }
}

/// The methods of [`StateMachine`], in a form that allows `dyn`.
trait DynMachine: Send + Sync {
    fn apply_any(&mut self, command: AnyValue) -> AnyValue;
    fn query_any(&self, query: AnyValue) -> AnyValue;
    fn snapshot_any(&self) -> AnyValue;
    fn restore_any(&mut self, snapshot: AnyValue);
}

impl<S: StateMachine> DynMachine for S {
    fn apply_any(&mut self, command: AnyValue) -> AnyValue {
        AnyValue::new(self.apply(command.downcast()))
    }

    fn query_any(&self, query: AnyValue) -> AnyValue {
        AnyValue::new(self.query(query.downcast()))
    }

    fn snapshot_any(&self) -> AnyValue {
        AnyValue::new(self.snapshot())
    }

    fn restore_any(&mut self, snapshot: AnyValue) {
        self.restore(snapshot.downcast());
    }
}
