//! The hello, the first message on a connection: the sender's identity, cluster, versions and
//! limits (`docs/protocol.md` §5.1).

use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv6Addr, SocketAddr};

use crate::id::{Epoch, Fence, NodeId};
use crate::rpc::types::config::{ALIGN, Config, HELLO_LEN_MAX, MESSAGE_LEN_CEILING, NAME_LEN_MAX};
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::sizes::padded;
use crate::rpc::types::status::clip;
use crate::wire::Reader;

/// The first eight bytes of every hello. They never change.
pub const MAGIC: [u8; 8] = *b"\xc7hinwag\n";

/// Returns the byte that describes this build's rkyv format (§5.1): bit 0 big endian, bits 1-2 the
/// relative pointer's width (0: 16 bits, 1: 32, 2: 64), bit 3 unaligned primitives, bits 4-7 rkyv's
/// format generation, 8 for 0.8.
///
/// Cargo unifies rkyv's format features across the user's build, so chinwag can only detect the
/// format, not choose it.
pub fn archive_format() -> u8 {
    let pointer = match size_of::<rkyv::primitive::FixedUsize>() {
        2 => 0,
        4 => 1,
        _ => 2,
    };
    let is_unaligned = align_of::<rkyv::primitive::ArchivedU32>() == 1;
    let one = rkyv::api::high::to_bytes::<rkyv::rancor::Failure>(&1u32);
    let is_big_endian = one.is_ok_and(|bytes| bytes.last() == Some(&1));
    0x80 | u8::from(is_unaligned) << 3 | pointer << 1 | u8::from(is_big_endian)
}

/// The identity that this side presents to its peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The cluster's name, from which its [`Fence`] is derived. Only the first 255 bytes are sent,
    /// but the fence covers the whole name.
    pub cluster: String,
    /// The id of this node.
    pub id: NodeId,
    /// The start time of this run (process lifetime) of the node.
    pub epoch: Epoch,
    /// The address that this node advertises to others. A guest is never dialled.
    pub addr: SocketAddr,
    /// Whether this side is a guest: it calls members without being one (§5.15.1).
    pub is_guest: bool,
}

/// The identity and limits from the peer's hello, and the negotiated protocol version.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerHello {
    /// The id of the peer.
    pub id: NodeId,
    /// The epoch of the peer's run.
    pub epoch: Epoch,
    /// The address that the peer advertises.
    pub addr: SocketAddr,
    /// Whether the peer is a guest: it calls members without being one (§5.15).
    pub is_guest: bool,
    /// The negotiated protocol version.
    pub version: u8,
    /// The number of concurrent calls that the peer accepts.
    pub in_flight_max: u32,
    /// Bytes of the largest message body that the peer accepts.
    pub message_len_max: u32,
    /// Bytes of the largest header block that the peer accepts.
    pub headers_len_max: u32,
    /// The number of distinct methods that this side may use on the connection.
    pub methods_max: u16,
    /// Bytes of large responses that may be sent to the peer before it grants more credit
    /// (`docs/protocol.md` §5.12.7).
    pub response_window: u32,
    /// Bytes of large requests that the peer will hold for this side (`docs/protocol.md` §5.12.3).
    pub request_budget: u32,
}

/// Bytes of the hello's prefix: magic, payload length, zeros.
const PREFIX_LEN: usize = ALIGN;
/// Bytes of the fixed part of the hello's payload, which never changes (§5.1.2).
const FIXED_LEN: usize = 80;
/// The hello flag of a guest, which calls members without being one.
const IS_GUEST: u32 = 1;
/// The hello flag of a side that sends capacity reports, as `Room` frames (§5.12.11).
const REPORTS_ROOM: u32 = 2;
/// The hello flag of a side with channels: numbered one-way messages that survive a reconnection
/// (§5.6). The node's nonce follows the cluster's name.
const HAS_CHANNELS: u32 = 4;
/// The hello flag of a side that reads the stamps of `Data` and `Cancel` frames (§5.3.6).
const READS_STREAM_STAMPS: u32 = 8;
/// The flags that every hello must have (§5.1.4).
const REQUIRED_FLAGS: u32 = REPORTS_ROOM | HAS_CHANNELS | READS_STREAM_STAMPS;

/// The fields of a hello that only the connection uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Offer {
    /// The sender's `stream_reserve_max`: the bytes that it reserves for the initial receive
    /// windows of streams.
    pub(crate) reserve_max: u32,
    /// The random number that identifies the sender's node.
    pub(crate) nonce: u64,
}

/// The result of accepting the peer's hello.
pub(crate) struct Accepted {
    pub(crate) peer: PeerHello,
    pub(crate) offer: Offer,
    /// The hello's length on the wire, in bytes.
    pub(crate) len: usize,
}

impl Hello {
    /// Encodes the hello with the versions and limits from `config`, and the node's `nonce`.
    pub(crate) fn encode(&self, config: &Config, nonce: u64) -> Vec<u8> {
        let name = clip(&self.cluster, NAME_LEN_MAX);
        let ip = match self.addr.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        let nonce = nonce.to_le_bytes();
        let len = FIXED_LEN + name.len() + nonce.len();
        let payload_len = u32::try_from(len).expect("the name was cut to 255 bytes");
        let name_len = u8::try_from(name.len()).expect("the name was cut to 255 bytes");

        let mut out = Vec::with_capacity(PREFIX_LEN + padded(len));
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&payload_len.to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&[
            config.version_min,
            config.version_max,
            archive_format(),
            name_len,
        ]);
        out.extend_from_slice(&config.methods_max.to_le_bytes());
        out.extend_from_slice(&self.addr.port().to_le_bytes());
        out.extend_from_slice(&Fence::of(&self.cluster).get().to_le_bytes());
        out.extend_from_slice(&self.id.get().to_le_bytes());
        out.extend_from_slice(&self.epoch.get().to_le_bytes());
        out.extend_from_slice(&ip.octets());
        let limits = [config.in_flight_max, config.message_len_max, config.headers_len_max];
        let mut flags = REQUIRED_FLAGS;
        if self.is_guest {
            flags |= IS_GUEST;
        }
        let reserve_max = config.stream_reserve_max;
        let windows = [config.response_window, config.request_budget, flags, 0, reserve_max];
        for limit in limits.into_iter().chain(windows) {
            out.extend_from_slice(&limit.to_le_bytes());
        }

        debug_assert_eq!(out.len(), PREFIX_LEN + FIXED_LEN, "the fixed part is as specified");
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(&nonce);
        out.resize(padded(out.len()), 0);
        out
    }

    /// Parses and validates the peer's hello at the front of `bytes`. Returns `None` if it is
    /// incomplete.
    ///
    /// # Errors
    /// The reason why the connection must end (§5.1.3, §5.1.4).
    pub(crate) fn accept(
        &self,
        config: &Config,
        bytes: &[u8],
    ) -> Result<Option<Accepted>, CloseReason> {
        // One wrong byte is enough, because a peer with another protocol may send no more.
        let seen = bytes.len().min(MAGIC.len());
        if bytes[..seen] != MAGIC[..seen] {
            return Err(CloseReason::NotChinwag);
        }

        // The length in the prefix is checked before the payload is waited for.
        let mut rest = Reader::new(bytes);
        let (Some(_), Some(payload_len), Some(_)) =
            (rest.take(MAGIC.len()), rest.u32(), rest.u32())
        else {
            return Ok(None);
        };
        let payload_len = usize::try_from(payload_len).unwrap_or(usize::MAX);
        if payload_len > HELLO_LEN_MAX {
            return Err(CloseReason::Protocol("a hello has at most 1,024 bytes"));
        }
        let Some(padded_payload) = rest.take(padded(payload_len)) else {
            return Ok(None);
        };
        let theirs = Payload::decode(&padded_payload[..payload_len])
            .ok_or(CloseReason::Protocol("a hello holds its fixed part"))?;

        // A foreign cluster is reported before any other mismatch (§5.1.4).
        if theirs.fence != Fence::of(&self.cluster) {
            return Err(CloseReason::ForeignCluster {
                ours: self.cluster.clone(),
                theirs: theirs.cluster,
            });
        }
        let version = Self::negotiate(config, &theirs)?;

        let peer = PeerHello { version, ..theirs.peer };
        Ok(Some(Accepted { peer, offer: theirs.offer, len: PREFIX_LEN + padded_payload.len() }))
    }

    /// Returns the highest protocol version that both sides speak, or the first reason to refuse
    /// a hello from this cluster, in the order of §5.1.4.
    fn negotiate(config: &Config, theirs: &Payload) -> Result<u8, CloseReason> {
        // A peer without these flags also claims version 1, so a comparison of versions would
        // accept it.
        if theirs.flags & REQUIRED_FLAGS != REQUIRED_FLAGS {
            return Err(CloseReason::TooOld);
        }

        let (their_min, their_max) = theirs.versions;
        let version = config.version_max.min(their_max);
        if version < config.version_min.max(their_min) {
            let ours = (config.version_min, config.version_max);
            return Err(CloseReason::Version { ours, theirs: theirs.versions });
        }

        // Messages are rkyv archives, which a build with another format cannot read.
        if theirs.format != archive_format() {
            return Err(CloseReason::Format { ours: archive_format(), theirs: theirs.format });
        }
        if theirs.epoch > Epoch::MAX.get() {
            return Err(CloseReason::Protocol("an epoch has 47 bits"));
        }
        Ok(version)
    }
}

/// The decoded payload of a hello, before it is validated.
struct Payload {
    /// The lowest and the highest version that the peer speaks.
    versions: (u8, u8),
    format: u8,
    fence: Fence,
    epoch: u64,
    cluster: String,
    flags: u32,
    offer: Offer,
    /// The peer's identity and limits. Its `version` is 0, because none is negotiated yet.
    peer: PeerHello,
}

impl Payload {
    fn decode(payload: &[u8]) -> Option<Self> {
        // The fields are read in wire order.
        let mut reader = Reader::new(payload);
        let [version_min, version_max, format, name_len] = reader.array::<4>()?;
        let methods_max = reader.u16()?;
        let port = reader.u16()?;
        let fence = Fence::from_raw(reader.u64()?);
        let id = NodeId::new(reader.u64()?);
        let epoch = reader.u64()?;
        let ip = Ipv6Addr::from(reader.array::<16>()?).to_canonical();
        let in_flight_max = reader.u32()?;
        let message_len_max = reader.u32()?;
        let headers_len_max = reader.u32()?;
        let response_window = reader.u32()?;
        let request_budget = reader.u32()?;
        let flags = reader.u32()?;
        let _zero = reader.u32()?;
        let reserve_max = reader.u32()?;
        let cluster = String::from_utf8_lossy(reader.take(usize::from(name_len))?).into_owned();
        // A hello without the flag is refused, but must be read for the refusal to name its cause.
        let nonce = if flags & HAS_CHANNELS != 0 { reader.u64()? } else { 0 };

        let peer = PeerHello {
            id,
            epoch: Epoch::new(epoch),
            addr: SocketAddr::new(ip, port),
            version: 0,
            methods_max,
            in_flight_max,
            // No receiver accepts a longer message (§5.7.2), whatever its hello claims.
            message_len_max: message_len_max.min(MESSAGE_LEN_CEILING),
            headers_len_max,
            response_window,
            request_budget,
            is_guest: flags & IS_GUEST != 0,
        };
        let offer = Offer { reserve_max, nonce };
        let versions = (version_min, version_max);
        Some(Self { versions, format, fence, epoch, cluster, flags, offer, peer })
    }
}
