//! [`AnyState`]: the state of a slot without its type, and its encoded form.

use std::any::Any;

use chinwag::codec::{CborCodec, Codec};
use chinwag::extension::IgnoredFields;
use chinwag::messages::Cbor;
use chinwag::{Bytes, body};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::attempt::caught;
use crate::error::BoxError;
use crate::service::HandedState;

/// The state of a slot, without its type.
pub(super) trait AnyState: Any + Send {
    fn encode(&self) -> Result<Bytes, BoxError>;
}

impl<S: Serialize + DeserializeOwned + Send + 'static> AnyState for S {
    fn encode(&self) -> Result<Bytes, BoxError> {
        let encoded = caught(|| CborCodec::encode(self).map(Bytes::from));
        encoded.map_err(|why| format!("the state cannot be encoded: {why}").into())
    }
}

/// A state as this program has read it.
pub(super) struct Decoded {
    pub(super) state: Box<dyn AnyState>,
    /// The name of a field that the state has lost, because its type does not know that field.
    pub(super) ignored_field: Option<String>,
}

/// Reverses [`AnyState::encode`] for a state of the type `S`.
pub(super) fn decode<S>(bytes: &Bytes) -> Result<Decoded, BoxError>
where
    S: Serialize + DeserializeOwned + Send + 'static,
{
    caught(|| {
        let state: S = CborCodec::decode(bytes.clone())?;
        let ignored_field = IgnoredFields::find(bytes, &state).map(|found| found.name().to_owned());
        Ok(Decoded { state: Box::new(state), ignored_field })
    })
}

/// Wraps a state that is encoded as CBOR, for a hand-over.
pub(super) fn wrap_cbor(bytes: Bytes) -> HandedState {
    HandedState::State { fingerprint: cbor_fingerprint(), bytes }
}

/// Returns the state in `handed`, if there is one and it is CBOR.
pub(super) fn cbor_in(handed: &HandedState) -> Option<&Bytes> {
    match handed {
        HandedState::State { fingerprint, bytes } if *fingerprint == cbor_fingerprint() => {
            Some(bytes)
        }
        _ => None,
    }
}

/// Returns the fingerprint that `Cbor<T>` has for every `T`.
fn cbor_fingerprint() -> u64 {
    body::fingerprint::<Cbor<()>>()
}
