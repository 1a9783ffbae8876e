//! The promises of calls and messages (`docs/rpc.md`), tested on the public API alone.

mod cases;
mod leave;
mod program;
