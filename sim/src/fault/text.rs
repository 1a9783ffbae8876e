//! The JSON form of plans: durations such as `"250ms"`, probabilities from 0 to 1, and faults with
//! the keys `at`, `for` and `fault`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Fault, Timed};
use crate::base::time::SimTime;

/// Returns whether `value` is the default, so that its field can be omitted from the JSON.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The JSON form of a fault with its start and duration. Without `for`, the fault never ends.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TimedText {
    at: Span,
    #[serde(rename = "for", default, skip_serializing_if = "Option::is_none")]
    lasts: Option<Span>,
    fault: Fault,
}

#[derive(Serialize, Deserialize)]
struct Span(#[serde(with = "span")] Duration);

#[derive(Serialize, Deserialize)]
struct Share(#[serde(with = "share")] u32);

impl From<TimedText> for Timed {
    fn from(TimedText { at: Span(at), lasts, fault }: TimedText) -> Self {
        let at = SimTime::after(at);
        let until = lasts.map_or(SimTime::NEVER, |Span(lasts)| at + lasts);
        Self { at, until, fault }
    }
}

impl From<Timed> for TimedText {
    fn from(Timed { at, until, fault }: Timed) -> Self {
        let lasts = if until == SimTime::NEVER { None } else { Some(Span(until.since(at))) };
        Self { at: Span(at.elapsed()), lasts, fault }
    }
}

/// The serde adapter of a duration such as `1.5s`.
pub mod span {
    use std::time::Duration;

    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    /// Writes `span` as text.
    pub fn serialize<S: Serializer>(span: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&crate::base::span::span_text(*span))
    }

    /// Reads a duration from text.
    pub fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Duration, D::Error> {
        crate::base::span::span(&String::deserialize(from)?).map_err(D::Error::custom)
    }
}

const MILLION: f64 = 1_000_000.0;

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "checked to be 0 to 1")]
fn millionths(share: f64) -> Result<u32, String> {
    if (0.0..=1.0).contains(&share) {
        Ok((share * MILLION).round() as u32)
    } else {
        Err(format!("{share} is not a share, 0 to 1"))
    }
}

pub(crate) mod share {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(millionths: &u32, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_f64(f64::from(*millionths) / super::MILLION)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<u32, D::Error> {
        super::millionths(f64::deserialize(from)?).map_err(D::Error::custom)
    }
}

pub(crate) mod shares {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        burst: &Option<[u32; 3]>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        burst.map(|three| three.map(super::Share)).serialize(to)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(
        from: D,
    ) -> Result<Option<[u32; 3]>, D::Error> {
        let burst = Option::<[super::Share; 3]>::deserialize(from)?;
        Ok(burst.map(|three| three.map(|share| share.0)))
    }
}
