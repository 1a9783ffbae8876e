//! `chinwag-openraft`, tested through a key/value service.

mod admission;
mod backup;
mod bare;
mod calls;
mod costs;
mod failover;
mod founding;
mod golden;
mod group;
mod handle;
mod histories;
mod learners;
mod ledger;
mod linearizable;
mod log;
mod machine;
mod recovery;
mod rivals;
mod rollout;
mod runtime;
mod shards;
mod transfers;
mod upstream;
mod watching;
