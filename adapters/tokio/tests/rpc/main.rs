//! Calls over real sockets, beyond what every runtime is tested for (`chinwag-conformance`): many
//! at once, peers that freeze, connections that are cut, services side by side.

mod common;
mod cut;
mod encrypted;
mod golden;
mod late;
mod layouts;
mod load;
mod macros;
mod member_file;
mod pace;
mod proxy;
mod receive_buffer;
mod recording;
mod reentrant;
mod services;
mod shop;
mod suite;
mod synchronous;
mod tasks;
