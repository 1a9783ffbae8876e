//! The wire format of a connection (the hello and frames), and the queue of bytes to be written.

pub(super) mod app_error;
pub(super) mod content;
pub(super) mod frame;
pub(super) mod frame_buffer;
pub(super) mod hello;
pub(super) mod limits;
pub(super) mod message;
pub(super) mod methods;
pub(super) mod numbered;
pub(super) mod transmit;
