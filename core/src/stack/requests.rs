//! [`Requests`]: the calls that the peer of one connection has made, as the user knows them.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use crate::rpc::{Connection, InboundId, Method, MethodName, StreamRef};

#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The calls that the user has got and not answered. A connection that ends does not name them.
    open: BTreeSet<InboundId>,
    /// The methods by the peer's numbers, so that a request allocates no names.
    methods: Vec<Arc<Method>>,
}

impl Requests {
    pub(super) fn open(&mut self, id: InboundId) {
        self.open.insert(id);
    }

    /// Returns whether `stream` is a call of the peer that the user has not got, or has answered.
    pub(super) fn lacks(&self, stream: StreamRef) -> bool {
        matches!(stream, StreamRef::Inbound(id) if !self.open.contains(&id))
    }

    /// Ends a call, and returns whether the user still had to answer it.
    pub(super) fn end(&mut self, id: InboundId) -> bool {
        self.open.remove(&id)
    }

    /// Ends and returns all calls that the user still had to answer.
    pub(super) fn end_all(&mut self) -> BTreeSet<InboundId> {
        take(&mut self.open)
    }

    /// Returns the method that the peer of `connection` has given this number.
    pub(super) fn method(&mut self, connection: &Connection, number: u16) -> Option<Arc<Method>> {
        // The peer numbers its methods without gaps.
        while self.methods.len() <= usize::from(number) {
            let next = u16::try_from(self.methods.len()).ok()?;
            let MethodName { service, method, fingerprint } = connection.method(next)?;
            let fingerprint = fingerprint.with_layouts(connection.method_layouts(next));
            let method = Method { service: service.into(), method: method.into(), fingerprint };
            self.methods.push(Arc::new(method));
        }
        Some(self.methods[usize::from(number)].clone())
    }
}
