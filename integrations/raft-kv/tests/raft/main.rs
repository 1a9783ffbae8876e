//! `chinwag-openraft`, tested through a key/value service.

mod admission;
mod bare;
mod failover;
mod founding;
mod golden;
mod group;
mod handle;
mod linearizable;
mod log;
mod machine;
mod processes;
mod runtime;
mod transfers;
