//! The wire format (`docs/protocol.md` §2). It is specified by hand and extensible, and no input
//! makes decoding panic.
//!
//! A [`Reader`] reads fields from a borrowed slice, and returns `None` for a truncated or invalid
//! field. It never panics or allocates. [`put`] has the matching writers. Integers are
//! little-endian.

pub mod datagram;
#[cfg(feature = "fuzzing")]
pub mod reread;
pub mod update;

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::rng::mix;

/// The lowest protocol version that this build supports. Two peers use the highest version that
/// both support (§2.2).
pub(crate) const VERSION_MIN: u8 = 1;
/// The highest protocol version supported; see [`VERSION_MIN`].
pub(crate) const VERSION_MAX: u8 = 1;
/// A flag in a member's versions byte. If set, a connection refused by the member's host is
/// evidence that the member's process has ended (§4.15.7).
pub(crate) const REFUSAL_COUNTS: u8 = 1 << 7;

/// A cursor that reads fields from a byte slice. Every read returns `None` if the field is
/// truncated or invalid.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Returns the bytes that have not been read yet.
    pub const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Returns whether all bytes have been read.
    pub const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the next `len` bytes.
    #[inline]
    pub fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(len)?;
        self.rest = rest;
        Some(taken)
    }

    /// Reads the next `N` bytes as an array.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk::<N>()?;
        self.rest = rest;
        Some(*taken)
    }

    /// Reads one byte.
    #[inline]
    pub fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(|[byte]| byte)
    }

    /// Reads two bytes as an integer.
    #[inline]
    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    /// Reads four bytes as an integer.
    #[inline]
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads six bytes as a 48-bit integer.
    #[inline]
    pub fn u48(&mut self) -> Option<u64> {
        self.array().map(|[a, b, c, d, e, f]| u64::from_le_bytes([a, b, c, d, e, f, 0, 0]))
    }

    /// Reads eight bytes as an integer.
    #[inline]
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a LEB128 integer of at most 32 bits. Accepts only the shortest form, so that each
    /// value has one encoding (§2.1).
    #[inline]
    pub fn varint(&mut self) -> Option<u32> {
        let mut value = 0u64;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.u8()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                let is_shortest = byte != 0 || shift == 0;
                return if is_shortest { u32::try_from(value).ok() } else { None };
            }
        }
        None
    }

    /// Reads a varint length, and returns that many following bytes.
    #[inline]
    pub fn slice(&mut self) -> Option<&'a [u8]> {
        let len = self.varint()? as usize;
        self.take(len)
    }

    /// Reads a socket address: a tag byte (4 or 6), the IP address, and the port.
    #[inline(always)]
    pub fn addr(&mut self) -> Option<SocketAddr> {
        let ip = match self.u8()? {
            4 => IpAddr::V4(Ipv4Addr::from(self.array::<4>()?)),
            6 => {
                let ip = Ipv6Addr::from(self.array::<16>()?);
                // An IPv4-mapped address is malformed: it must be sent as IPv4.
                if ip.to_ipv4_mapped().is_some() {
                    return None;
                }
                IpAddr::V6(ip)
            }
            _ => return None,
        };
        Some(SocketAddr::new(ip, self.u16()?))
    }
}

/// Writers, each the inverse of the [`Reader`] method of the same name.
pub mod put {
    use alloc::vec::Vec;
    use core::net::{IpAddr, SocketAddr};

    /// Appends `value` as two bytes.
    pub fn u16(out: &mut Vec<u8>, value: u16) {
        out.extend_from_slice(&value.to_le_bytes());
    }

    /// Appends `value` as four bytes.
    pub fn u32(out: &mut Vec<u8>, value: u32) {
        out.extend_from_slice(&value.to_le_bytes());
    }

    /// Appends the low six bytes of `value`.
    pub fn u48(out: &mut Vec<u8>, value: u64) {
        debug_assert!(value < 1 << 48, "48-bit fields hold 48-bit values");
        out.extend_from_slice(&value.to_le_bytes()[..6]);
    }

    /// Appends `value` as eight bytes.
    pub fn u64(out: &mut Vec<u8>, value: u64) {
        out.extend_from_slice(&value.to_le_bytes());
    }

    /// Appends `value` as a LEB128 integer in its shortest form.
    pub fn varint(out: &mut Vec<u8>, mut value: u32) {
        while value >= 0x80 {
            out.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        out.push(value.to_le_bytes()[0]);
    }

    /// Appends the length of `bytes` as a varint, and then the bytes. The length must fit in 32
    /// bits, which every field's limit ensures.
    pub fn slice(out: &mut Vec<u8>, bytes: &[u8]) {
        varint(out, u32::try_from(bytes.len()).expect("every field's limit is far below 4 GiB"));
        out.extend_from_slice(bytes);
    }

    /// Appends a tag byte, the IP address, and the port. IPv6 flow and scope are omitted, and an
    /// IPv4-mapped address is written as IPv4.
    pub fn addr(out: &mut Vec<u8>, addr: SocketAddr) {
        match addr.ip().to_canonical() {
            IpAddr::V4(ip) => {
                out.push(4);
                out.extend_from_slice(&ip.octets());
            }
            IpAddr::V6(ip) => {
                out.push(6);
                out.extend_from_slice(&ip.octets());
            }
        }
        u16(out, addr.port());
    }
}

/// Returns the checksum of an encoded claim (an update about a member), which detects corruption
/// (§2.5.1).
#[inline]
pub fn check(claim: &[u8]) -> u32 {
    let (words, rest) = claim.as_chunks::<8>();
    let last = rest.iter().rfold(0, |word, &byte| word << 8 | u64::from(byte));
    let sum = mix(words.iter().fold(0, |sum, word| mix(sum ^ u64::from_le_bytes(*word))) ^ last);
    let [a, b, c, d, ..] = sum.to_le_bytes();
    u32::from_le_bytes([a, b, c, d])
}

#[cfg(test)]
mod tests;
