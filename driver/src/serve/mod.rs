//! Services: their registry, the context of a call, and the calls that peers make.

pub(crate) mod begin;
pub(crate) mod context;
mod enrolment;
pub(crate) mod guests;
pub(crate) mod inbound;
pub(crate) mod layout_file;
mod limited;
pub(crate) mod needs;
pub(crate) mod notices;
pub(crate) mod one_way;
pub(crate) mod pace;
pub(crate) mod refused_callers;
pub(crate) mod registry;
pub(crate) mod service;
pub(crate) mod signature;
pub(crate) mod tasks;
