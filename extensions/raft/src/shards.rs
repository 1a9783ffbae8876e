//! [`MemberClient`], which calls a member of a group with or without a number.
//!
//! A connection can name only about a thousand methods, so all numbered groups of a type share one
//! service, and a header names the shard. The unnumbered group has a service of its own.

use std::marker::PhantomData;
use std::time::Duration;

use chinwag::client::{CallOptions, StreamCall};
use chinwag::extension::RequestExt;
use chinwag::messages::{Method, Received, Streaming};
use chinwag::protocol::rpc::config::NAME_LEN_MAX;
use chinwag::server::{Handler, Methods, StreamHandler};
use chinwag::{Client, Code, Context, Incoming, Outgoing, Service, Status};

use crate::group::RaftGroup;

/// The key of the header that holds the number of the shard, as a little-endian `u64`.
pub(crate) const HEADER: &str = "raft shard";
/// The end of the name of the shards' service.
const SUFFIX: &str = " shards";

/// The names of the two services of a type of group.
#[derive(Clone, Copy)]
pub(crate) struct ServiceNames {
    pub(crate) unnumbered: &'static str,
    pub(crate) shards: &'static str,
}

impl ServiceNames {
    pub(crate) const fn of<C: RaftGroup>() -> Self {
        let (bytes, len) = Suffixed::<C>::NAME;
        match str::from_utf8(bytes.split_at(*len).0) {
            Ok(shards) => Self { unnumbered: C::SERVICE, shards },
            Err(_) => panic!("two strings together are UTF-8"),
        }
    }
}

/// Appends [`SUFFIX`] to the name of `C` at compile time.
struct Suffixed<C>(PhantomData<C>);

impl<C: RaftGroup> Suffixed<C> {
    /// The bytes of the name, and their number. It is 0 for a `C` without a valid name.
    const NAME: &'static ([u8; NAME_LEN_MAX + SUFFIX.len()], usize) = &{
        let mut bytes = [0; NAME_LEN_MAX + SUFFIX.len()];
        let mut len = 0;
        if matches!(C::SERVICE.len(), 1..=NAME_LEN_MAX) {
            len = C::SERVICE.len() + SUFFIX.len();
            let (name, suffix) = bytes.split_at_mut(len).0.split_at_mut(C::SERVICE.len());
            name.copy_from_slice(C::SERVICE.as_bytes());
            suffix.copy_from_slice(SUFFIX.as_bytes());
        }
        (bytes, len)
    };
}

/// The type parameter of a client whose calls each name their service. It may call any method.
pub(crate) enum AnyService {}

impl Service for AnyService {
    const NAME: &'static str = "";

    fn methods(_: &mut Methods<Self>) {}
}

impl<K: Method> Handler<K> for AnyService {
    async fn handle(&self, _: &Context, _: Received<K::Request>) -> Result<K::Reply, Status> {
        match *self {}
    }
}

impl<K: Streaming> StreamHandler<K> for AnyService {
    async fn handle(
        &self,
        _: &Context,
        _: Received<K::Request>,
        _: Incoming<K::In>,
        _: Outgoing<K::Out>,
    ) -> Result<K::Reply, Status> {
        match *self {}
    }
}

/// A client for the member of one group on one node.
#[derive(Clone)]
pub(crate) struct MemberClient {
    client: Client<AnyService>,
    service: &'static str,
    shard: Option<u64>,
}

impl MemberClient {
    pub(crate) fn new(client: Client<AnyService>, names: ServiceNames, shard: Option<u64>) -> Self {
        let service = if shard.is_some() { names.shards } else { names.unnumbered };
        Self { client, service, shard }.with_shard_header()
    }

    /// Lets a small call pass the writes that fill its connection. Its handler must call no other
    /// node. This resets the timeout and the headers, so set them afterwards.
    pub(crate) fn urgent(self) -> Self {
        let client = self.client.with_options(CallOptions::new().urgent());
        Self { client, ..self }.with_shard_header()
    }

    fn with_shard_header(self) -> Self {
        let Some(number) = self.shard else { return self };
        self.header(HEADER, &number.to_le_bytes()).expect("one short header fits")
    }

    pub(crate) fn timeout(self, timeout: Duration) -> Self {
        Self { client: self.client.timeout(timeout), ..self }
    }

    pub(crate) fn header(self, key: &str, value: &[u8]) -> Result<Self, Status> {
        Ok(Self { client: self.client.header(key, value).map_err(Status::from_error)?, ..self })
    }

    pub(crate) async fn call_method<K: Method>(
        &self,
        request: &K::Request,
    ) -> Result<Received<K::Reply>, Status> {
        match self.client.request::<K>(request).service_name(self.service).send().await {
            Ok(reply) => Ok(reply.body),
            // Each error of a handler counts as having run, but this one has reached no replica.
            Err(status) if self.shard.is_some() && status.code == Code::UnknownService => {
                Err(Status::never_ran(status.code, status.message))
            }
            Err(status) => Err(status),
        }
    }

    /// Opens a stream without a timeout.
    pub(crate) async fn open<K: Streaming>(
        self,
        request: &K::Request,
    ) -> Result<StreamCall<K>, Status> {
        let client = self.client.without_timeout();
        client.request::<K>(request).service_name(self.service).open().await
    }
}

/// Returns `voters` in the order in which they should lead this shard. Consecutive shards begin
/// with different voters, and those with the same first voter go on with different ones.
pub(crate) fn preferred(voters: impl Iterator<Item = u64>, shard: Option<u64>) -> Vec<u64> {
    let mut voters = Vec::from_iter(voters);

    // Each place takes one digit of the shard's number, whose base is the count of the voters left.
    let mut digits = shard.unwrap_or(0);
    for first in 0..voters.len() {
        let count = (voters.len() - first) as u64;
        let digit = usize::try_from(digits % count).expect("it is below a length");
        voters[first..].rotate_left(digit);
        digits /= count;
    }
    voters
}
