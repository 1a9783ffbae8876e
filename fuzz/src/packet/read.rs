//! The decoder of the second codec.

use std::net::{IpAddr, SocketAddr};

use super::{
    ACCUSERS_MAX, Claim, Details, EPOCH_END, HEADER_LEN, Head, KINDS, METADATA_LEN_MAX, Message,
    Packet, Run, check, encode,
};

/// Reads a header of any version; `None` if it is too short or its epoch is invalid.
pub fn head(bytes: &[u8]) -> Option<Head> {
    let mut at = Bytes { rest: bytes, is_checked: true };
    let (version, fence) = (at.int(1)?, at.int(8)?);
    let sender = at.run()?;
    let stamp = at.int(8)?;
    Some(Head { version: u8::try_from(version).ok()?, fence, sender, stamp })
}

/// Reads a payload of version 1; `None` if its header cannot be read.
pub fn decode(bytes: &[u8]) -> Option<Packet> {
    read(bytes, true)
}

/// Returns the payload with the checksum of each claim corrected (§2.5.1), so that mutated claims
/// get past it.
pub fn mended(bytes: &[u8]) -> Option<Vec<u8>> {
    read(bytes, false).map(|packet| encode(&packet.head, &packet.messages))
}

fn read(bytes: &[u8], is_checked: bool) -> Option<Packet> {
    let head = head(bytes).filter(|head| head.version == 1)?;
    let mut packet = Packet { head, messages: Vec::new(), unknown: 0, is_cut: false };
    let mut at = Bytes { rest: &bytes[HEADER_LEN..], is_checked };
    while !at.rest.is_empty() {
        let Some((kind, body)) = at.message() else {
            packet.is_cut = true;
            break;
        };
        match KINDS.contains(&kind).then(|| message(kind, &mut Bytes { rest: body, is_checked })) {
            None => packet.unknown += 1,
            Some(Some(message)) => packet.messages.push(message),
            Some(None) => {
                packet.is_cut = true;
                break;
            }
        }
    }
    Some(packet)
}

fn message(kind: u8, body: &mut Bytes<'_>) -> Option<Message> {
    Some(match kind {
        1 => Message::Ping { seq: body.u32()?, target: body.take(6)?.try_into().ok()? },
        2 => Message::PingReq { seq: body.u32()?, target: body.run()?, budget: body.varint()? },
        3 => Message::Ack { seq: body.u32()?, incarnation: body.varint()? },
        4 => Message::Nack { seq: body.u32()?, subject: body.run()? },
        5 => Message::Update(claim(body)?),
        6 => Message::Broadcast {
            origin: body.run()?,
            number: body.u32()?,
            stamp: body.int(8)?,
            payload: body.slice()?.to_vec(),
        },
        7 => Message::Payload { target: body.run()?, payload: body.slice()?.to_vec() },
        8 | 17 => {
            let (exchange, flags) = (body.u32()?, body.int(1)?);
            let len = if kind == 17 { 1 } else { 64 };
            let digest = (0..len).map(|_| body.int(8)).collect::<Option<_>>()?;
            Message::SyncRequest { exchange, is_joining: flags & 1 == 1, digest, own: claim(body)? }
        }
        9 => {
            let (exchange, flags, mask) = (body.u32()?, body.int(1)?, body.int(8)?);
            Message::SyncChunk { exchange, is_reply: flags & 1 == 1, is_last: flags & 2 == 2, mask }
        }
        10 => Message::SyncBusy { exchange: body.u32()? },
        11 => Message::Leave { seq: body.u32()? },
        12 => {
            let (rival, addr, flags) = (body.run()?, body.addr()?, body.int(1)?);
            Message::Conflict { rival, addr, is_awaited: flags & 1 == 1 }
        }
        13 => {
            let (subject, vote) = (body.run()?, body.int(1)?.min(2));
            Message::Vote { subject, vote: u8::try_from(vote).ok()? }
        }
        14 => Message::Unreached { addr: body.addr()? },
        15 => Message::Finer(body.slice()?.to_vec()),
        16 => Message::AckFor { seq: body.u32()?, subject: body.run()? },
        _ => return None,
    })
}

fn claim(body: &mut Bytes<'_>) -> Option<Claim> {
    let begin = body.rest;
    let flags = body.int(1)?;
    let about = body.run()?;
    let incarnation = body.varint()?;
    let state = u8::try_from(flags & 3).ok()?;
    let mut accusers = Vec::new();
    if state == 1 {
        accusers = body.ids()?;
    }
    let age = if flags & 16 != 0 { Some(body.varint()?) } else { None };
    let mut details = None;
    if flags & 4 != 0 {
        let said_in = if flags & 8 != 0 { body.varint()? } else { incarnation };
        let versions = u8::try_from(body.int(1)?).ok()?;
        let (addr, metadata) = (body.addr()?, body.slice()?.to_vec());
        if said_in > incarnation || addr.port() == 0 || metadata.len() > METADATA_LEN_MAX {
            return None;
        }
        details = Some(Details { incarnation: said_in, versions, addr, metadata });
    }
    let mut cause = None;
    if flags & 32 != 0 && state == 2 {
        let (code, observers) = (body.int(1)?, body.ids()?);
        cause = u8::try_from(code).ok().filter(|&code| code < 7);
        accusers = if cause.is_some() { observers } else { Vec::new() };
    }
    let claim = &begin[..begin.len() - body.rest.len()];
    if body.u32()? != check(claim) && body.is_checked {
        return None;
    }
    let is_own_word = details.as_ref().is_some_and(|details| details.incarnation == incarnation);
    (state != 0 || is_own_word).then_some(Claim {
        about,
        incarnation,
        state,
        accusers,
        cause,
        age,
        details,
    })
}

/// A cursor over the unread bytes of a payload.
struct Bytes<'a> {
    rest: &'a [u8],
    is_checked: bool,
}

impl<'a> Bytes<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(len)?;
        self.rest = rest;
        Some(taken)
    }

    /// Reads a little-endian integer of `len` bytes.
    fn int(&mut self, len: usize) -> Option<u64> {
        Some(self.take(len)?.iter().rev().fold(0, |value, &byte| value << 8 | u64::from(byte)))
    }

    fn u32(&mut self) -> Option<u32> {
        u32::try_from(self.int(4)?).ok()
    }

    fn varint(&mut self) -> Option<u32> {
        let mut value = 0u64;
        for at in 0..5 {
            let byte = self.int(1)?;
            value += (byte % 128) << (7 * at);
            if byte < 128 {
                return (byte > 0 || at == 0).then(|| u32::try_from(value).ok())?;
            }
        }
        None
    }

    fn slice(&mut self) -> Option<&'a [u8]> {
        let len = self.varint()?;
        self.take(len as usize)
    }

    /// Reads a list of accusers.
    fn ids(&mut self) -> Option<Vec<u64>> {
        let count = usize::try_from(self.int(1)?).ok().filter(|&count| count <= ACCUSERS_MAX)?;
        (0..count).map(|_| self.int(8)).collect()
    }

    fn run(&mut self) -> Option<Run> {
        let (id, epoch) = (self.int(8)?, self.int(6)?);
        (epoch < EPOCH_END).then_some(Run { id, epoch })
    }

    fn addr(&mut self) -> Option<SocketAddr> {
        let ip: IpAddr = match self.int(1)? {
            4 => <[u8; 4]>::try_from(self.take(4)?).ok()?.into(),
            6 => <[u8; 16]>::try_from(self.take(16)?).ok()?.into(),
            _ => return None,
        };
        // An IPv4 address must use its own tag, so an IPv4-mapped IPv6 address is invalid (§2.1).
        if ip != ip.to_canonical() {
            return None;
        }
        Some(SocketAddr::new(ip, u16::try_from(self.int(2)?).ok()?))
    }

    /// Reads the kind and the body of the next message.
    fn message(&mut self) -> Option<(u8, &'a [u8])> {
        let (kind, len) = (self.int(1)?, self.varint()?);
        Some((u8::try_from(kind).ok()?, self.take(len as usize)?))
    }
}
