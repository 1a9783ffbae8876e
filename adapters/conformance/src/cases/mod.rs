//! The cases, in one module for each subject. `counted`, `probe` and `tools` are their helpers,
//! which the tests of the adapters use too.

pub mod calls;
pub mod clients;
pub mod corners;
pub mod counted;
pub mod endings;
pub mod guests;
pub mod leaving;
pub mod libraries;
pub mod life;
pub mod membership;
pub mod names;
pub mod probe;
pub mod room;
pub mod services;
pub mod streams;
pub mod tasks;
pub mod tcp;
pub mod threads;
pub mod timers;
pub mod tools;
pub mod udp;
