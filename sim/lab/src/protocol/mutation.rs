//! Injected defects that only the protocol level can apply, because they alter raw payloads.

use std::borrow::Cow;

use chinwag_core::__driver::wire::datagram::STAMP_AT;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{Plane, Transmit};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;

use crate::checker::mutant::{Defect, Mutation};

impl Mutation {
    /// Returns the bytes that `node` receives from `from`, as altered by its injected defect.
    /// Returns `None` if the defect drops the payload.
    pub(crate) fn input<'a>(
        &self,
        node: HostId,
        now: SimTime,
        from: NodeId,
        bytes: &'a [u8],
    ) -> Option<Cow<'a, [u8]>> {
        let mut bytes = Cow::Borrowed(bytes);
        match self.defect(node, now) {
            Some(Defect::Deaf) => return None,
            Some(Defect::NeverForgives) if self.shunned.contains(&from.get()) => return None,
            Some(Defect::IgnoresStamps) if bytes.len() >= STAMP_AT.end => {
                bytes.to_mut()[STAMP_AT].fill(0);
            }
            _ => {}
        }
        Some(bytes)
    }

    /// Returns the payloads that the injected defect of `node` sends in place of `bytes`. Returns
    /// `None` if the payload goes out unchanged.
    pub(crate) fn output(
        &mut self,
        node: HostId,
        now: SimTime,
        transmit: Transmit,
        bytes: &[u8],
    ) -> Option<Vec<Vec<u8>>> {
        let is_datagram = transmit.plane == Plane::Datagram;
        let defect = self.defect(node, now)?;
        let mut bytes = bytes.to_vec();

        match defect {
            Defect::RepeatsStamp => {
                let stamp = self.stamp.get_or_insert_with(|| bytes[STAMP_AT].to_vec());
                bytes[STAMP_AT].copy_from_slice(stamp);
            }
            Defect::StampsAhead => {
                let raw = bytes[STAMP_AT].try_into().map_or(0, u64::from_le_bytes);
                bytes[STAMP_AT].copy_from_slice(&(raw + (10_000_000 << 12)).to_le_bytes());
            }
            Defect::TalksTooLong if is_datagram => bytes.resize(bytes.len() + 1_400, 0),
            // Give each copy a later timestamp, or the clock oracle would catch the defect first.
            Defect::Chatters => {
                let raw = bytes[STAMP_AT].try_into().map_or(0, u64::from_le_bytes);
                let copy = |more: u64| {
                    let mut copy = bytes.clone();
                    copy[STAMP_AT].copy_from_slice(&(raw + more).to_le_bytes());
                    copy
                };
                return Some((0..1_000).map(copy).collect());
            }
            _ => return None,
        }
        Some(vec![bytes])
    }

    /// Returns the awareness (local health) `score` of `node`, as altered by its injected defect.
    pub(crate) fn awareness(&self, node: HostId, now: SimTime, score: u8) -> u8 {
        if self.has(node, now, Defect::Despairs) { u8::MAX } else { score }
    }
}
