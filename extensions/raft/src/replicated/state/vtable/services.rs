//! [`NamedService`]: gives the service of replicas the name of `S`, and the two methods with its
//! types.

use std::marker::PhantomData;
use std::sync::Arc;

use chinwag::error::AddServiceError;
use chinwag::extension::{IgnoredFields, NodeExt, include_methods, received_bytes};
use chinwag::messages::Cbor;
use chinwag::server::{Handler, Methods};
use chinwag::{Context, Node, Service, Status};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::replicated::bridge::Types;
use crate::replicated::replica::{Replica, Shards, refuse_request};
use crate::replicated::state::erased::AnyValue;
use crate::replicated::wire::{Outcome, Read, Write};
use crate::service::owned;
use crate::shards::ServiceNames;
use crate::{ReplicaError, StateMachine};

/// Serves `replica` on `node`, as its shard or as the unnumbered group.
pub(super) fn add<S: StateMachine>(node: &Node, replica: Arc<Replica>) -> Result<(), ReplicaError> {
    let Some(shard) = replica.shared.name.shard else {
        let service = NamedService::<S, Replica>(replica, PhantomData);
        return node.add_service(service).map_err(ReplicaError::Service);
    };

    // From the second shard on, this fails because the service is there.
    let refusal = node.add_service(NamedService::<S, Shards>(Arc::default(), PhantomData)).err();
    match node.service::<NamedService<S, Shards>>() {
        Some(shards) => shards.0.insert(shard, replica),
        None => Err(ReplicaError::Service(refusal.unwrap_or(AddServiceError::Closed))),
    }
}

/// Undoes [`add`].
pub(super) fn remove<S: StateMachine>(node: &Node, shard: Option<u64>) {
    let Some(shard) = shard else {
        node.remove_service::<NamedService<S, Replica>>();
        return;
    };
    if let Some(shards) = node.service::<NamedService<S, Shards>>() {
        shards.0.remove(shard);
    }
}

/// The service of the replicas `R`, whose state machine is `S`.
pub(crate) struct NamedService<S, R>(Arc<R>, PhantomData<fn(S)>);

impl<S: StateMachine, R: Replicas> Service for NamedService<S, R> {
    const NAME: &'static str = {
        let names = ServiceNames::of::<Types<S>>();
        if R::ARE_SHARDS { names.shards } else { names.unnumbered }
    };

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Write<S>>().add::<Read<S>>();
        include_methods(methods, |named| &named.0);
    }
}

impl<S: StateMachine, R: Replicas> Handler<Write<S>> for NamedService<S, R> {
    async fn handle(
        &self,
        cx: &Context,
        command: Cbor<S::Command>,
    ) -> Result<Cbor<Outcome<S::Output>>, Status> {
        let replica = self.0.called(cx)?;
        let outcome = match receive(cx, command) {
            Ok(command) => replica.write(cx, command).await?,
            Err(refusal) => refusal,
        };
        Ok(Cbor::new(outcome.map(AnyValue::downcast)))
    }
}

impl<S: StateMachine, R: Replicas> Handler<Read<S>> for NamedService<S, R> {
    async fn handle(
        &self,
        cx: &Context,
        query: Cbor<S::Query>,
    ) -> Result<Cbor<Outcome<S::Answer>>, Status> {
        let replica = self.0.called(cx)?;
        let outcome = match receive(cx, query) {
            Ok(query) => replica.read(query).await?,
            Err(refusal) => refusal,
        };
        Ok(Cbor::new(outcome.map(AnyValue::downcast)))
    }
}

/// Returns the command or query in `body`, or its refusal for a field that this program ignores.
fn receive<T>(cx: &Context, body: Cbor<T>) -> Result<AnyValue, Outcome<AnyValue>>
where
    T: Serialize + DeserializeOwned + Send + 'static,
{
    let ignored = IgnoredFields::find::<T>(received_bytes(&body), &body);
    match ignored.and_then(|ignored| refuse_request(cx, ignored)) {
        Some(refusal) => Err(refusal),
        None => Ok(AnyValue::new(owned(body))),
    }
}

/// The replicas behind one service: that of the unnumbered group, or those of all shards.
trait Replicas: Service {
    const ARE_SHARDS: bool;

    /// Returns the replica to which the call `cx` goes.
    fn called(self: &Arc<Self>, cx: &Context) -> Result<Arc<Replica>, Status>;
}

impl Replicas for Replica {
    const ARE_SHARDS: bool = false;

    fn called(self: &Arc<Self>, _: &Context) -> Result<Arc<Replica>, Status> {
        Ok(self.clone())
    }
}

impl Replicas for Shards {
    const ARE_SHARDS: bool = true;

    fn called(self: &Arc<Self>, cx: &Context) -> Result<Arc<Replica>, Status> {
        self.called_by(cx)
    }
}
