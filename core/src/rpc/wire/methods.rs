//! Maps methods to numeric ids. A method's names are sent once per connection and direction, so
//! later calls carry no strings (`docs/protocol.md` §5.2.5).

use alloc::boxed::Box;
use alloc::vec::Vec;

use hashbrown::HashTable;

use super::frame::{FrameHeader, Kind};
use super::frame_buffer::FrameBuffer;
use crate::id::{fnv1a, fnv1a_from};
use crate::rpc::types::config::NAME_LEN_MAX;
use crate::rpc::types::errors::RequestError;
use crate::rpc::types::fingerprint::{Fingerprint, LayoutHashes};
use crate::rpc::types::request::Request;
use crate::wire::Reader;

/// A method's names and fingerprint, as an `Intern` frame defines them.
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

    /// Appends the body of the `Intern` frame that defines this method to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.fingerprint.get().to_le_bytes());
        for name in [&self.service, &self.method] {
            out.push(u8::try_from(name.len()).expect("names are checked before they are interned"));
            out.extend_from_slice(name.as_bytes());
        }
        self.fingerprint.layouts().encode(out);
    }

    /// Decodes the body of an `Intern` frame. Returns `None` if it is malformed.
    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        let mut rest = Reader::new(body);
        let fingerprint = Fingerprint::new(rest.u64()?);
        let mut name = || {
            let len = rest.u8()?;
            let name = core::str::from_utf8(rest.take(usize::from(len))?).ok()?;
            (!name.is_empty()).then(|| Box::<str>::from(name))
        };
        let service = name()?;
        let method = name()?;
        let fingerprint = fingerprint.with_layouts(LayoutHashes::decode(rest.rest()));
        Some(Self { service, method, fingerprint })
    }
}

/// The identity of a method: its service, its name and its fingerprint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MethodName<'a> {
    /// The name of the service.
    pub service: &'a str,
    /// The name of the method.
    pub method: &'a str,
    /// The hash of the message types that the caller was compiled with.
    pub fingerprint: Fingerprint,
}

/// Returns whether both names have 1 to 255 bytes.
pub(crate) fn are_names_valid(service: &str, method: &str) -> bool {
    (1..=NAME_LEN_MAX).contains(&service.len()) && (1..=NAME_LEN_MAX).contains(&method.len())
}

/// The method ids that each side has defined on this connection.
#[derive(Debug, Default)]
pub(crate) struct Methods {
    /// The methods that this side has defined, indexed by id.
    ours: Vec<Method>,
    index: HashTable<u16>,
    /// The id of the last method looked up. It is checked first, because calls often repeat a
    /// method.
    last: u16,
    /// The methods that the peer has defined, indexed by id.
    theirs: Vec<Method>,
}

impl Methods {
    /// Returns the id of the request's method. For a new method, assigns an id and queues an
    /// `Intern` frame. Fails if that would exceed the peer's limit of `max` methods.
    pub(crate) fn id_of(
        &mut self,
        request: &Request<'_>,
        max: u16,
        frame_buffer: &mut FrameBuffer,
    ) -> Result<u16, RequestError> {
        let &Request { service, method, fingerprint, .. } = request;
        if let Some(id) = self.known_id(&MethodName { service, method, fingerprint }) {
            return Ok(id);
        }

        // Ids count up from 0. The definition is queued now, so it precedes every frame that uses
        // the id.
        let id = u16::try_from(self.ours.len()).ok().filter(|&id| id < max);
        let id = id.ok_or(RequestError::TooManyMethods)?;
        let named = Method { service: service.into(), method: method.into(), fingerprint };
        let mut body = Vec::new();
        named.encode(&mut body);
        frame_buffer.plain(FrameHeader { method: id, ..FrameHeader::new(Kind::Intern, 0) }, &body);

        self.ours.push(named);
        let hash_of = |&id: &u16| {
            let known = &self.ours[usize::from(id)];
            hash(&known.service, &known.method)
        };
        self.index.insert_unique(hash(service, method), id, hash_of);
        Ok(id)
    }

    /// Returns whether [`Methods::id_of`] would succeed: the method has an id, or fewer than `max`
    /// are defined.
    #[inline]
    pub(crate) fn can_name(&mut self, name: &MethodName<'_>, max: u16) -> bool {
        self.ours.len() < usize::from(max) || self.known_id(name).is_some()
    }

    /// Returns the method's id, if this side has already defined it.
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

    /// Records the method that the peer defines under `id` in an `Intern` frame. Fails if `id` is
    /// out of order or not below `max`, or if `body` is malformed.
    pub(crate) fn define(&mut self, id: u16, body: &[u8], max: u16) -> Result<(), &'static str> {
        if usize::from(id) != self.theirs.len() || id >= max {
            return Err("method ids count up from 0, below the limit");
        }
        self.theirs.push(Method::decode(body).ok_or("a method has two names")?);
        Ok(())
    }

    /// Returns whether the peer has defined a method with this id.
    pub(crate) fn has(&self, id: u16) -> bool {
        usize::from(id) < self.theirs.len()
    }

    /// Returns the method that the peer has defined with this id, without its layout hashes.
    pub(crate) fn name_of(&self, id: u16) -> Option<MethodName<'_>> {
        let Method { service, method, fingerprint } = self.theirs.get(usize::from(id))?;
        Some(MethodName { service, method, fingerprint: Fingerprint::new(fingerprint.get()) })
    }

    /// Returns the layout hashes that the peer sent for the method `id`; none if it is undefined.
    pub(crate) fn layouts_of(&self, id: u16) -> LayoutHashes {
        let method = self.theirs.get(usize::from(id));
        method.map_or(LayoutHashes::NONE, |method| method.fingerprint.layouts())
    }
}

/// Hashes a method's names. The local user chooses them, so the hash need not resist attacks.
fn hash(service: &str, method: &str) -> u64 {
    crate::rng::mix(fnv1a_from(fnv1a(service.as_bytes()), method.as_bytes()))
}
