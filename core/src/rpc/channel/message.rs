//! [`Message`]: a one-way message as its sender stores it, and [`Load`]: its size for flow control.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::{Add, AddAssign, Sub, SubAssign};

use bytes::Bytes;

use super::send_window::SendWindow;
use crate::rpc::flow::receipts::part_of_window;
use crate::rpc::types::body::Body;
use crate::rpc::types::config::{COPY_LEN_MAX, Config};
use crate::rpc::types::errors::RequestError;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::request::Request;
use crate::rpc::wire::content::content_len;
use crate::rpc::wire::limits::Limits;
use crate::rpc::wire::methods::{Method, MethodName};

/// Bytes of bodies over 8 KiB that a channel may have unacknowledged. A single message may exceed
/// this. With this value, 64 senders fit into the part of a node's default `held_max` that messages
/// may use.
const LARGE_WINDOW: u64 = 8 * 1024 * 1024;

/// Bytes of bookkeeping that a queued message counts against memory limits, beside its contents.
const ENTRY_LEN: u64 = 128;

/// A one-way message that owns its contents.
#[derive(Clone, Debug)]
pub struct Message<N = MethodName<'static>> {
    /// The method that handles the message. Its fingerprint carries the layout hashes.
    pub name: N,
    /// The headers of the message.
    pub headers: Headers,
    /// The body of the message.
    pub body: Bytes,
    /// The byte strings attached to the body.
    pub attachments: Vec<Bytes>,
}

/// The form in which a [`Message`] stores the names of its method: as constants, or on the heap.
pub trait StoredName {
    /// Returns the names and the fingerprint.
    fn get(&self) -> MethodName<'_>;
}

impl StoredName for MethodName<'static> {
    #[inline]
    fn get(&self) -> MethodName<'_> {
        *self
    }
}

impl StoredName for Arc<Method> {
    fn get(&self) -> MethodName<'_> {
        let Method { service, method, fingerprint } = &**self;
        MethodName { service, method, fingerprint: *fingerprint }
    }
}

impl<N: StoredName> Message<N> {
    /// Checks the message against this node's own limits, which stand in for those of a peer whose
    /// hello has not arrived.
    pub(crate) fn check(&self, config: &Config) -> Result<(), RequestError> {
        Limits::of_config(config).check(&self.request())
    }

    pub(super) fn request(&self) -> Request<'_> {
        let MethodName { service, method, fingerprint } = self.name.get();
        let body = match self.body.len() {
            0..=COPY_LEN_MAX => Body::Borrowed(&self.body),
            _ => Body::Owned(self.body.clone()),
        };
        Request {
            headers: self.headers.clone(),
            attachments: &self.attachments,
            ..Request::new(service, method, fingerprint, body)
        }
    }

    pub(super) fn load(&self) -> Load {
        let len = content_len(self.body.len(), &self.attachments);
        let large = if len > COPY_LEN_MAX { len as u64 } else { 0 };
        Load { window: part_of_window(len, &self.headers) as u64, large }
    }
}

/// The bytes that messages use of a channel's two flow-control windows: `window` for headers and up
/// to 8 KiB of each body, and `large` for bodies over 8 KiB.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) window: u64,
    large: u64,
}

impl Load {
    /// Returns whether a message of size `next` fits both flow-control windows, beside the `self`
    /// bytes already in use.
    pub(super) fn has_room_for(self, next: Self, window: &SendWindow) -> bool {
        let fits_large = self.large == 0 || self.large + next.large <= LARGE_WINDOW;
        self.window + next.window <= window.len() && (next.large == 0 || fits_large)
    }

    /// Returns the bytes of memory that one queued message of this size counts against the limits.
    pub(super) fn held_len(self) -> u64 {
        self.window + self.large + ENTRY_LEN
    }

    /// Returns the bytes of the bodies over 8 KiB, which need the peer's request budget.
    pub(super) fn large_len(self) -> usize {
        usize::try_from(self.large).unwrap_or(usize::MAX)
    }
}

impl Add for Load {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { window: self.window + other.window, large: self.large + other.large }
    }
}

/// Subtracts each field, saturating at zero.
impl Sub for Load {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        let window = self.window.saturating_sub(other.window);
        Self { window, large: self.large.saturating_sub(other.large) }
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl SubAssign for Load {
    fn sub_assign(&mut self, other: Self) {
        *self = *self - other;
    }
}
