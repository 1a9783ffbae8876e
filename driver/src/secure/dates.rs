//! Parses the dates in certificates and revocation lists, which webpki checks but does not expose.
//! Only messages and metrics use them. Times are seconds since 1970.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use super::der::fields;

const SEQUENCE: u8 = 0x30;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// A certificate's validity period, in seconds since 1970. Both ends are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Validity {
    pub(super) not_before: u64,
    pub(super) not_after: u64,
}

impl Validity {
    /// Parses the validity period of a DER certificate (RFC 5280, §4.1).
    pub(super) fn of(certificate: &[u8]) -> Option<Self> {
        // The validity is the third sequence, after the signature algorithm and the issuer.
        let (_, validity) = signed(certificate)?.filter(|(tag, _)| *tag == SEQUENCE).nth(2)?;
        let mut times = fields(validity).map(time);
        Some(Self { not_before: times.next()??, not_after: times.next()?? })
    }

    pub(super) fn contains(self, time: u64) -> bool {
        (self.not_before..=self.not_after).contains(&time)
    }
}

/// Returns the `nextUpdate` time of a DER revocation list, in seconds since 1970 (RFC 5280, §5.1).
pub(super) fn next_update(list: &[u8]) -> Option<u64> {
    signed(list)?.filter_map(time).nth(1)
}

/// Returns whether a revocation list has version 1, in which the algorithm is the first field.
/// webpki would report such a list as damaged.
pub(super) fn is_version_1(list: &[u8]) -> bool {
    signed(list).and_then(|mut fields| fields.next()).is_some_and(|(tag, _)| tag == SEQUENCE)
}

/// Formats seconds since 1970 as an RFC 3339 date and time.
pub(super) fn date(time: u64) -> impl fmt::Display {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time))
}

/// Returns the tag and contents of each field in the signed part of a DER certificate or revocation
/// list.
fn signed(der: &[u8]) -> Option<impl Iterator<Item = (u8, &[u8])>> {
    let (_, whole) = fields(der).next()?;
    Some(fields(fields(whole).next()?.1))
}

/// Parses a DER time as seconds since 1970. Returns `None` for any other field.
fn time((tag, content): (u8, &[u8])) -> Option<u64> {
    // A two-digit year lies between 1950 and 2049.
    let century: &[u8] = match (tag, content) {
        (UTC_TIME, [b'5'..=b'9', ..]) => b"19",
        (UTC_TIME, _) => b"20",
        (GENERALIZED_TIME, _) => b"",
        _ => return None,
    };

    // Turn `YYYYMMDDHHMMSSZ` into RFC 3339.
    let mut text = String::from_utf8([century, content].concat()).ok();
    let text = text.as_mut().filter(|text| text.len() == 15 && text.is_ascii())?;
    for (at, separator) in [(12, ':'), (10, ':'), (8, 'T'), (6, '-'), (4, '-')] {
        text.insert(at, separator);
    }
    Some(humantime::parse_rfc3339(text).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs())
}
