//! Tests that could pass without testing anything. Each must fail or warn, and the correct tests
//! that resemble it must not. `tests/sim/system` has those that need `simulate_system!`.

mod crashes;
#[cfg(unix)]
mod exits;
mod no_effect;
mod output;
mod waits;
