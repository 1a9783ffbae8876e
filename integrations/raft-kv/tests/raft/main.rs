//! `chinwag-openraft`, tested through the key/value service.

mod failover;
mod golden;
mod group;
mod linearizable;
mod processes;
mod transfers;
