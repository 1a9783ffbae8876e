//! The foundations of the simulator: random choices, clocks, the event queue, traces and shrinking.

pub mod choices;
pub mod clock;
pub(crate) mod deadline;
pub(crate) mod exits;
pub mod host;
pub mod minimise;
pub(crate) mod panics;
pub mod pool;
pub mod progress;
pub mod queue;
pub mod repeat;
pub mod shell;
pub mod span;
pub mod system;
pub mod time;
pub mod trace;
