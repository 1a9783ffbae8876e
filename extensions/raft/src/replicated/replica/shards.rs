//! [`Shards`]: one service for all numbered groups of a state machine.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use chinwag::messages::{Method, Received, Streaming};
use chinwag::server::{Handler, StreamHandler};
use chinwag::{Code, Context, Incoming, Outgoing, Status};

use super::service::Replica;
use crate::ReplicaError;
use crate::network::InflightBudget;
use crate::shards::HEADER;

/// The service that passes each call to its shard's replica. It stays when the last shard stops.
#[derive(Default)]
pub(crate) struct Shards {
    replicas: RwLock<BTreeMap<u64, Arc<Replica>>>,
    budget: Arc<InflightBudget>,
}

impl Shards {
    pub(crate) fn insert(&self, shard: u64, replica: Arc<Replica>) -> Result<(), ReplicaError> {
        let mut shards = self.replicas.write().unwrap_or_else(PoisonError::into_inner);
        if shards.contains_key(&shard) {
            let name = replica.shared.name.machine;
            let why = format!("this node runs shard {shard} of {name:?} already");
            return Err(ReplicaError::Invalid(why));
        }

        // Shards share their connections, so they also share one budget of bytes in flight.
        replica.shared.budget.get_or_init(|| self.budget.clone());
        shards.insert(shard, replica);
        Ok(())
    }

    pub(crate) fn remove(&self, shard: u64) {
        self.replicas.write().unwrap_or_else(PoisonError::into_inner).remove(&shard);
    }

    pub(crate) fn called_by(&self, cx: &Context) -> Result<Arc<Replica>, Status> {
        let shard = cx.headers().get(HEADER).and_then(|value| value.first_chunk().copied());
        let shard = shard.ok_or_else(|| Status::new(Code::AppError, "the call names no shard"))?;
        let shard = u64::from_le_bytes(shard);

        let found =
            self.replicas.read().unwrap_or_else(PoisonError::into_inner).get(&shard).cloned();
        found.ok_or_else(|| Status::new(Code::UnknownService, format!("it runs no shard {shard}")))
    }
}

impl<K: Method> Handler<K> for Shards
where
    Replica: Handler<K>,
{
    async fn handle(
        &self,
        cx: &Context,
        request: Received<K::Request>,
    ) -> Result<K::Reply, Status> {
        Handler::<K>::handle(&*self.called_by(cx)?, cx, request).await
    }
}

impl<K: Streaming> StreamHandler<K> for Shards
where
    Replica: StreamHandler<K>,
{
    const IS_LONG: bool = <Replica as StreamHandler<K>>::IS_LONG;

    async fn handle(
        &self,
        cx: &Context,
        request: Received<K::Request>,
        incoming: Incoming<K::In>,
        outgoing: Outgoing<K::Out>,
    ) -> Result<K::Reply, Status> {
        StreamHandler::<K>::handle(&*self.called_by(cx)?, cx, request, incoming, outgoing).await
    }
}
