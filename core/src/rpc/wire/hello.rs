//! The hello: who speaks, in which cluster, which versions, within which limits (`docs/protocol.md`
//! §5.1).

use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv6Addr, SocketAddr};

use crate::id::{Epoch, Fence, NodeId};
use crate::rpc::types::config::{ALIGN, Config, HELLO_LEN_MAX, MESSAGE_LEN_CEILING, NAME_LEN_MAX};
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::sizes::padded;
use crate::rpc::types::status::clip;
use crate::wire::Reader;

/// What every stream begins with. It never changes.
pub const MAGIC: [u8; 8] = *b"\xc7hinwag\n";

/// How this build archives messages: bit 0 big endian, bits 1-2 the relative pointer's width (0: 16
/// bits, 1: 32, 2: 64), bit 3 unaligned primitives, bits 4-7 rkyv's format generation, 8 for 0.8
/// (§5.1). rkyv's format features are unified over the user's build, so this can only be found out,
/// not chosen.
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
    /// The cluster's name; its [`Fence`] is derived. At most 255 bytes travel; the fence covers
    /// all.
    pub cluster: String,
    /// The id of this node.
    pub id: NodeId,
    /// This run of it.
    pub epoch: Epoch,
    /// Where others reach it. A guest is not reached.
    pub addr: SocketAddr,
    /// Whether it is a guest: it calls members and is none (§5.15.1).
    pub is_guest: bool,
}

/// What the peer's hello said, and what was agreed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerHello {
    /// The id of the peer.
    pub id: NodeId,
    /// The epoch of the peer's run.
    pub epoch: Epoch,
    /// Where it says it is reached.
    pub addr: SocketAddr,
    /// Whether it is a guest, and no member (§5.15).
    pub is_guest: bool,
    /// The version agreed on.
    pub version: u8,
    /// Calls it accepts at once.
    pub in_flight_max: u32,
    /// Bytes of a message it accepts.
    pub message_len_max: u32,
    /// Bytes of headers it accepts.
    pub headers_len_max: u32,
    /// Methods it lets this side name.
    pub methods_max: u16,
    /// Bytes of large responses it takes before any are taken from it (`docs/protocol.md` §5.12.7).
    pub response_window: u32,
    /// Bytes of large requests that it holds (`docs/protocol.md` §5.12.3).
    pub request_budget: u32,
}

/// Bytes of the prefix: magic, payload length, zeros.
const PREFIX_LEN: usize = ALIGN;
/// Bytes of the payload's fixed part, which never changes (§5.1.2).
const FIXED_LEN: usize = 80;
/// The flag of a guest's hello.
const IS_GUEST: u32 = 1;
/// The flag of a side that offers reports of its room (§5.12.11).
const REPORTS_ROOM: u32 = 2;
/// The flag of a side that offers channels (§5.6). Its nonce follows the cluster's name.
const HAS_CHANNELS: u32 = 4;

/// What a hello says that offers reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Offer {
    /// Its `stream_reserve_max`.
    pub(crate) reserve_max: u32,
    /// The random number of its node, if it also offers channels.
    pub(crate) nonce: Option<u64>,
}

/// A hello that was accepted.
pub(crate) struct Accepted {
    pub(crate) peer: PeerHello,
    pub(crate) offer: Option<Offer>,
    /// Bytes that it took.
    pub(crate) len: usize,
}

impl Hello {
    /// The hello as it travels, with what `config` adds to it.
    pub(crate) fn encode(&self, config: &Config) -> Vec<u8> {
        self.encode_with(config, None)
    }

    /// The same, with an offer of reports if there is one.
    pub(crate) fn encode_with(&self, config: &Config, offer: Option<Offer>) -> Vec<u8> {
        let name = clip(&self.cluster, NAME_LEN_MAX);
        let ip = match self.addr.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        let nonce = offer.and_then(|offer| offer.nonce).map(u64::to_le_bytes);
        let nonce = nonce.as_ref().map_or(&[][..], |nonce| nonce);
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
        let flags = if self.is_guest { IS_GUEST } else { 0 };
        let flags = if nonce.is_empty() { flags } else { flags | HAS_CHANNELS };
        let (flags, reserve_max) =
            offer.map_or((flags, 0), |it| (flags | REPORTS_ROOM, it.reserve_max));
        let windows = [config.response_window, config.request_budget, flags, 0, reserve_max];
        for limit in limits.into_iter().chain(windows) {
            out.extend_from_slice(&limit.to_le_bytes());
        }
        debug_assert_eq!(out.len(), PREFIX_LEN + FIXED_LEN, "the fixed part is as specified");
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(nonce);
        out.resize(padded(out.len()), 0);
        out
    }

    /// Reads the peer's hello at the front of `bytes`: `None` while more is needed.
    ///
    /// # Errors
    /// Why the connection must end (§5.1.3, §5.1.4).
    pub(crate) fn accept(
        &self,
        config: &Config,
        bytes: &[u8],
    ) -> Result<Option<Accepted>, CloseReason> {
        let seen = bytes.len().min(MAGIC.len());
        if bytes[..seen] != MAGIC[..seen] {
            return Err(CloseReason::NotChinwag);
        }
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
        if theirs.fence != Fence::of(&self.cluster) {
            return Err(CloseReason::ForeignCluster {
                ours: self.cluster.clone(),
                theirs: theirs.cluster,
            });
        }
        if theirs.is_too_old {
            return Err(CloseReason::TooOld);
        }
        let ours = (config.version_min, config.version_max);
        let version = ours.1.min(theirs.versions.1);
        if version < ours.0.max(theirs.versions.0) {
            return Err(CloseReason::Version { ours, theirs: theirs.versions });
        }
        if theirs.format != archive_format() {
            return Err(CloseReason::Format { ours: archive_format(), theirs: theirs.format });
        }
        if theirs.epoch > Epoch::MAX.get() {
            return Err(CloseReason::Protocol("an epoch has 47 bits"));
        }
        let peer = PeerHello { version, ..theirs.peer };
        Ok(Some(Accepted { peer, offer: theirs.offer, len: PREFIX_LEN + padded_payload.len() }))
    }
}

/// A hello's payload, read and not yet judged.
struct Payload {
    /// The lowest and the highest version that the peer speaks.
    versions: (u8, u8),
    format: u8,
    fence: Fence,
    epoch: u64,
    cluster: String,
    /// Whether release f4f2c7d wrote it, which also calls its format version 1.
    is_too_old: bool,
    offer: Option<Offer>,
    /// What it says of the peer. No version is agreed on yet.
    peer: PeerHello,
}

impl Payload {
    fn decode(payload: &[u8]) -> Option<Self> {
        let mut r = Reader::new(payload);
        let [version_min, version_max, format, name_len] = r.array::<4>()?;
        let (methods_max, port) = (r.u16()?, r.u16()?);
        let fence = Fence::from_raw(r.u64()?);
        let (id, epoch) = (NodeId::new(r.u64()?), r.u64()?);
        let ip = Ipv6Addr::from(r.array::<16>()?).to_canonical();
        // In the order of the wire.
        let flags;
        let peer = PeerHello {
            id,
            epoch: Epoch::new(epoch),
            addr: SocketAddr::new(ip, port),
            version: 0,
            methods_max,
            in_flight_max: r.u32()?,
            // Nobody reads a longer one (§5.7.2), whatever it says.
            message_len_max: r.u32()?.min(MESSAGE_LEN_CEILING),
            headers_len_max: r.u32()?,
            response_window: r.u32()?,
            request_budget: r.u32()?,
            is_guest: {
                flags = r.u32()?;
                flags & IS_GUEST != 0
            },
        };
        // Release f4f2c7d has a window in bytes 72 to 75. All later ones must leave them zero.
        let is_too_old = r.u32()? != 0;
        let reserve_max = r.u32()?;
        let cluster = String::from_utf8_lossy(r.take(usize::from(name_len))?).into_owned();
        let nonce = r.u64().filter(|_| flags & HAS_CHANNELS != 0);
        let offer = (flags & REPORTS_ROOM != 0).then_some(Offer { reserve_max, nonce });
        let versions = (version_min, version_max);
        Some(Self { versions, format, fence, epoch, cluster, is_too_old, offer, peer })
    }
}
