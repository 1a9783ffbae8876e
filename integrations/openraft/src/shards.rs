//! [`Shards`]: one service for all numbered groups of a type, and [`Callee`], which calls a member
//! with or without a number.
//!
//! A connection can name only about a thousand methods, so a header names the shard. The service
//! has another name than the unnumbered group's, because release 0.1.5 would ignore that header.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use chinwag::protocol::rpc::config::NAME_LEN_MAX;
use chinwag::{
    Client, Code, Context, Handler, Incoming, Method, Methods, Node, Outgoing, Received, Service,
    Status, StreamCall, StreamHandler, Streaming,
};

/// The key of the header that holds the number of the shard, as a little-endian `u64`.
const HEADER: &str = "raft shard";
/// The end of the service's name.
const SUFFIX: &str = " shards";

/// A service of which a node can run one for each shard.
pub(crate) trait Sharded: Service {
    /// Registers the same methods as [`Service::methods`].
    fn shard_methods(methods: &mut Methods<Shards<Self>>);
}

/// Implements [`Service`] and [`Sharded`] with one list of methods.
macro_rules! sharded_service {
    (impl[$($generics:tt)*] $service:ty, $name:expr, |$methods:ident| $list:block) => {
        impl<$($generics)*> chinwag::Service for $service {
            const NAME: &'static str = $name;

            fn methods($methods: &mut chinwag::Methods<Self>) $list
        }

        impl<$($generics)*> $crate::shards::Sharded for $service {
            fn shard_methods($methods: &mut chinwag::Methods<$crate::shards::Shards<Self>>) $list
        }
    };
}

pub(crate) use sharded_service;

/// The service that passes each call to the `T` of its shard. It stays when the last shard stops.
pub(crate) struct Shards<T>(RwLock<BTreeMap<u64, Arc<T>>>);

impl<T: Sharded> Shards<T> {
    /// The bytes of the service's name, and their number. It is 0 for a `T` without a valid name.
    const NAME_BYTES: &'static ([u8; NAME_LEN_MAX + SUFFIX.len()], usize) = &{
        let (mut bytes, mut len) = ([0; NAME_LEN_MAX + SUFFIX.len()], 0);
        if matches!(T::NAME.len(), 1..=NAME_LEN_MAX) {
            len = T::NAME.len() + SUFFIX.len();
            let (name, suffix) = bytes.split_at_mut(len).0.split_at_mut(T::NAME.len());
            name.copy_from_slice(T::NAME.as_bytes());
            suffix.copy_from_slice(SUFFIX.as_bytes());
        }
        (bytes, len)
    };

    /// Serves `service` on `node`, as this shard or as the unnumbered group.
    #[cfg(feature = "redb")]
    pub(crate) fn add(
        node: &Node,
        shard: Option<u64>,
        service: Arc<T>,
    ) -> Result<(), crate::ReplicaError> {
        use crate::ReplicaError::{Invalid, Service};
        let Some(shard) = shard else { return node.add_service(service).map_err(Service) };
        // From the second shard on, this fails because the service is there.
        let refusal = node.add_service(Self(RwLock::default())).err();
        let refusal = refusal.unwrap_or(chinwag::AddServiceError::Closed);
        let shards = node.service::<Self>().ok_or(Service(refusal))?;
        let mut shards = shards.0.write().unwrap_or_else(PoisonError::into_inner);
        if shards.contains_key(&shard) {
            return Err(Invalid(format!("this node runs shard {shard} of {:?} already", T::NAME)));
        }
        shards.insert(shard, service);
        Ok(())
    }

    /// Undoes [`Shards::add`].
    #[cfg(feature = "redb")]
    pub(crate) fn remove(node: &Node, shard: Option<u64>) {
        let Some(shard) = shard else {
            node.remove_service::<T>();
            return;
        };
        if let Some(shards) = node.service::<Self>() {
            shards.0.write().unwrap_or_else(PoisonError::into_inner).remove(&shard);
        }
    }

    fn called_by(&self, cx: &Context) -> Result<Arc<T>, Status> {
        let shard = cx.headers().get(HEADER).and_then(|value| value.first_chunk().copied());
        let shard = shard.ok_or_else(|| Status::new(Code::AppError, "the call names no shard"))?;
        let shard = u64::from_le_bytes(shard);
        let found = self.0.read().unwrap_or_else(PoisonError::into_inner).get(&shard).cloned();
        found.ok_or_else(|| Status::new(Code::UnknownService, format!("it runs no shard {shard}")))
    }
}

impl<T: Sharded> Service for Shards<T> {
    const NAME: &'static str = {
        let (bytes, len) = Self::NAME_BYTES;
        match str::from_utf8(bytes.split_at(*len).0) {
            Ok(name) => name,
            Err(_) => panic!("two strings together are UTF-8"),
        }
    };

    fn methods(methods: &mut Methods<Self>) {
        T::shard_methods(methods);
    }
}

impl<T: Sharded + Handler<K>, K: Method> Handler<K> for Shards<T> {
    async fn handle(
        &self,
        cx: &Context,
        request: Received<K::Request>,
    ) -> Result<K::Reply, Status> {
        self.called_by(cx)?.handle(cx, request).await
    }
}

impl<T: Sharded + StreamHandler<K>, K: Streaming> StreamHandler<K> for Shards<T> {
    const IS_LONG: bool = T::IS_LONG;

    async fn handle(
        &self,
        cx: &Context,
        request: Received<K::Request>,
        incoming: Incoming<K::In>,
        outgoing: Outgoing<K::Out>,
    ) -> Result<K::Reply, Status> {
        self.called_by(cx)?.handle(cx, request, incoming, outgoing).await
    }
}

/// A client for the `T` of one group on one node.
pub(crate) enum Callee<T> {
    Unnumbered(Client<T>),
    Shard(Client<Shards<T>>),
}

/// Replaces the client in a [`Callee`] by an expression of it.
macro_rules! map_client {
    ($callee:expr, $client:ident => $changed:expr) => {
        match $callee {
            Callee::Unnumbered($client) => Callee::Unnumbered($changed),
            Callee::Shard($client) => Callee::Shard($changed),
        }
    };
}

impl<T: Sharded> Callee<T> {
    /// Returns the client with which `node` calls the node `id`.
    pub(crate) fn new(node: &Node, id: u64, shard: Option<u64>) -> Self {
        match shard {
            None => Self::Unnumbered(node.client(id)),
            Some(shard) => Self::of_shard(node.client(id), shard),
        }
    }

    pub(crate) fn of_shard(client: Client<Shards<T>>, shard: u64) -> Self {
        Self::Shard(client.header(HEADER, &shard.to_le_bytes()).expect("one short header fits"))
    }

    pub(crate) fn timeout(self, timeout: Duration) -> Self {
        map_client!(self, it => it.timeout(timeout))
    }

    pub(crate) fn header(self, key: &str, value: &[u8]) -> Result<Self, Status> {
        Ok(map_client!(self, it => it.header(key, value).map_err(Status::from_error)?))
    }

    pub(crate) async fn call_method<K: Method>(
        &self,
        request: &K::Request,
    ) -> Result<Received<K::Reply>, Status>
    where
        T: Handler<K>,
    {
        match self {
            Self::Unnumbered(client) => client.call_method::<K>(request).await,
            // Each error of a handler counts as having run, but this one has reached no replica.
            Self::Shard(client) => client.call_method::<K>(request).await.map_err(|it| {
                if it.code == Code::UnknownService {
                    Status::never_ran(it.code, it.message)
                } else {
                    it
                }
            }),
        }
    }

    /// Opens a stream without a timeout.
    pub(crate) async fn open<K: Streaming>(
        self,
        request: &K::Request,
    ) -> Result<StreamCall<K>, Status>
    where
        T: StreamHandler<K>,
    {
        match self {
            Self::Unnumbered(client) => client.without_timeout().open_with(request, &[]).await,
            Self::Shard(client) => client.without_timeout().open_with(request, &[]).await,
        }
    }
}

impl<T> Clone for Callee<T> {
    fn clone(&self) -> Self {
        map_client!(self, it => it.clone())
    }
}

/// Returns `voters` in the order in which they should lead this shard. Consecutive shards begin
/// with different voters, and those with the same first voter go on with different ones.
pub(crate) fn preferred(voters: impl Iterator<Item = u64>, shard: Option<u64>) -> Vec<u64> {
    let (mut voters, mut digits) = (Vec::from_iter(voters), shard.unwrap_or(0));
    for first in 0..voters.len() {
        let count = (voters.len() - first) as u64;
        voters[first..].rotate_left(usize::try_from(digits % count).expect("it is below a length"));
        digits /= count;
    }
    voters
}
