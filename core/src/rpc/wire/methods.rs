//! Method names once per connection and direction (`docs/protocol.md` §5.2.5): no string travels on
//! a hot call.

use alloc::boxed::Box;
use alloc::vec::Vec;

use hashbrown::HashTable;

use super::frame::{FrameHeader, Kind};
use super::outbox::Outbox;
use crate::id::{fnv1a, fnv1a_from};
use crate::rpc::types::config::NAME_LEN_MAX;
use crate::rpc::types::errors::RequestError;
use crate::rpc::types::fingerprint::{Fingerprint, LayoutHashes};
use crate::rpc::types::request::Request;
use crate::wire::Reader;

/// A method as both ends know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Method {
    pub(crate) service: Box<str>,
    pub(crate) method: Box<str>,
    pub(crate) fingerprint: Fingerprint,
}

impl Method {
    #[inline(always)]
    fn is(&self, name: &MethodName<'_>) -> bool {
        self.fingerprint == name.fingerprint
            && *self.method == *name.method
            && *self.service == *name.service
    }

    /// The body of an `Intern` frame.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.fingerprint.get().to_le_bytes());
        for name in [&self.service, &self.method] {
            out.push(u8::try_from(name.len()).expect("names are checked before they are interned"));
            out.extend_from_slice(name.as_bytes());
        }
        self.fingerprint.layouts().encode(out);
    }

    /// The method in an `Intern` frame's body.
    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        let mut rest = Reader::new(body);
        let fingerprint = Fingerprint::new(rest.u64()?);
        let mut name = || {
            let len = rest.u8()?;
            let name = core::str::from_utf8(rest.take(usize::from(len))?).ok()?;
            (!name.is_empty()).then(|| Box::<str>::from(name))
        };
        let (service, method) = (name()?, name()?);
        let fingerprint = fingerprint.with_layouts(LayoutHashes::decode(rest.rest()));
        Some(Self { service, method, fingerprint })
    }
}

/// A method that the peer has named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MethodName<'a> {
    /// The name of the service.
    pub service: &'a str,
    /// The name of the method.
    pub method: &'a str,
    /// The layout the peer compiled with.
    pub fingerprint: Fingerprint,
}

/// Whether names may travel.
pub(crate) fn are_names_valid(service: &str, method: &str) -> bool {
    (1..=NAME_LEN_MAX).contains(&service.len()) && (1..=NAME_LEN_MAX).contains(&method.len())
}

/// The methods that the two sides have named to each other.
#[derive(Debug, Default)]
pub(crate) struct Methods {
    /// Those that this side has named, by their ids.
    ours: Vec<Method>,
    index: HashTable<u16>,
    /// The last one asked for: callers in a loop ask for the same.
    last: u16,
    /// Those that the peer has named, by their ids.
    theirs: Vec<Method>,
}

impl Methods {
    /// The id of a request's method. One that is new is defined to the peer, which lets this side
    /// name `max` of them.
    pub(crate) fn id_of(
        &mut self,
        request: &Request<'_>,
        max: u16,
        outbox: &mut Outbox,
    ) -> Result<u16, RequestError> {
        let &Request { service, method, fingerprint, .. } = request;
        if let Some(id) = self.known_id(&MethodName { service, method, fingerprint }) {
            return Ok(id);
        }
        let id = u16::try_from(self.ours.len()).ok().filter(|&id| id < max);
        let id = id.ok_or(RequestError::TooManyMethods)?;
        let named = Method { service: service.into(), method: method.into(), fingerprint };
        let mut body = Vec::new();
        named.encode(&mut body);
        outbox.plain(FrameHeader { method: id, ..FrameHeader::new(Kind::Intern, 0) }, &body);
        self.ours.push(named);
        let hash_of = |&id: &u16| {
            let it = &self.ours[usize::from(id)];
            hash(&it.service, &it.method)
        };
        self.index.insert_unique(hash(service, method), id, hash_of);
        Ok(id)
    }

    /// Whether [`Methods::id_of`] would succeed.
    #[inline]
    pub(crate) fn can_name(&mut self, name: &MethodName<'_>, max: u16) -> bool {
        self.ours.len() < usize::from(max) || self.known_id(name).is_some()
    }

    /// The id of a method that this side has named.
    #[inline(always)]
    pub(crate) fn known_id(&mut self, name: &MethodName<'_>) -> Option<u16> {
        let is_last = self.ours.get(usize::from(self.last)).is_some_and(|last| last.is(name));
        if is_last { Some(self.last) } else { self.find(name) }
    }

    fn find(&mut self, name: &MethodName<'_>) -> Option<u16> {
        let at = hash(name.service, name.method);
        self.last = *self.index.find(at, |&id| self.ours[usize::from(id)].is(name))?;
        Some(self.last)
    }

    /// The peer defines a method, of which it may name `max`.
    pub(crate) fn define(&mut self, id: u16, body: &[u8], max: u16) -> Result<(), &'static str> {
        if usize::from(id) != self.theirs.len() || id >= max {
            return Err("method ids count up from 0, below the limit");
        }
        self.theirs.push(Method::decode(body).ok_or("a method has two names")?);
        Ok(())
    }

    /// Whether the peer has defined a method of this id.
    pub(crate) fn has(&self, id: u16) -> bool {
        usize::from(id) < self.theirs.len()
    }

    /// The method that the peer has defined by this id.
    pub(crate) fn name_of(&self, id: u16) -> Option<MethodName<'_>> {
        let Method { service, method, fingerprint } = self.theirs.get(usize::from(id))?;
        Some(MethodName { service, method, fingerprint: Fingerprint::new(fingerprint.get()) })
    }

    /// The deep layouts of that method.
    pub(crate) fn layouts_of(&self, id: u16) -> LayoutHashes {
        self.theirs.get(usize::from(id)).map_or(LayoutHashes::NONE, |it| it.fingerprint.layouts())
    }
}

/// The local user picks the names, so nobody gains by making them collide.
fn hash(service: &str, method: &str) -> u64 {
    crate::rng::mix(fnv1a_from(fnv1a(service.as_bytes()), method.as_bytes()))
}
