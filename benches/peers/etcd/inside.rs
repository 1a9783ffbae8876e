//! [`Readers`]: a load that runs inside a replica's process, as a service's own handlers do.

use chinwag_openraft::Replicated;
use chinwag_tokio::{Code, Status, View, message, service};

use crate::cluster::Client;
use crate::load::{Load, Operation};
use crate::replica::Shards;

/// The request for a [`Load`] of reads. The reply is the slowest read's time in microseconds.
#[message(name = "read", reply = u64)]
pub(crate) struct Reads {
    pub(crate) clients: u32,
    pub(crate) first: u32,
    pub(crate) end: u32,
    pub(crate) keys: u32,
}

pub(crate) struct Readers(pub(crate) Replicated<Shards>);

#[service(name = "readers")]
impl Readers {
    pub(crate) async fn read(&self, reads: View<Reads>) -> Result<u64, Status> {
        let Reads { clients, first, end, keys } = reads.into_owned()?;
        let load = Load { operation: Operation::Read, clients, numbers: first..end, keys };

        let slowest = load.run(&Client::Chinwag(self.0.clone())).await;
        let slowest = slowest.map_err(|error| Status::new(Code::AppError, error.to_string()))?;
        Ok(slowest.as_micros().try_into().unwrap_or(u64::MAX))
    }
}
