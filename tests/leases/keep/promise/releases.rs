//! [`Release`]: three programs that keep the same [`Tally`] in states of different types.

use chinwag::Bytes;
use chinwag::codec::{CborCodec, Codec};
use chinwag::messages::Cbor;
use chinwag_leases::{BoxError, Loading};
use serde::de::DeserializeOwned;
use serde::ser::Error as _;
use serde::{Deserialize, Serialize, Serializer};

use super::ledger::ChangeId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    First,
    /// One field replaces another. It and the first release convert each other's states.
    Renamed,
    /// A field without a default is added by mistake, so it reads no state of the others.
    Faulty,
}

/// The data of a slot.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Tally {
    pub(super) last: ChangeId,
    /// The value that only commits write.
    pub(super) register: u64,
    padding: String,
    #[serde(serialize_with = "refuse_true")]
    is_unencodable: bool,
}

/// The form that the changes of a slot give to its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// The state has this many further bytes.
    Padded(usize),
    Unencodable,
}

impl Tally {
    pub(super) fn reshape(&mut self, shape: Shape) {
        self.is_unencodable = shape == Shape::Unencodable;
        if let Shape::Padded(len) = shape
            && len != self.padding.len()
        {
            self.padding = "x".repeat(len);
        }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn refuse_true<S: Serializer>(refuses: &bool, serializer: S) -> Result<S::Ok, S::Error> {
    if *refuses {
        Err(S::Error::custom("it is too deep"))
    } else {
        serializer.serialize_bool(false)
    }
}

/// The state of one release.
pub(super) trait State: Serialize + DeserializeOwned + Send + 'static {
    fn load(slot: &Loading) -> Result<Self, BoxError>;

    fn tally(&mut self) -> &mut Tally;
}

#[derive(Serialize, Deserialize)]
pub(super) struct First {
    #[serde(default)]
    tally: Tally,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Renamed {
    #[serde(default)]
    total: Tally,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Faulty {
    tally: Tally,
    errors: u64,
}

impl State for First {
    fn load(slot: &Loading) -> Result<Self, BoxError> {
        Ok(Self { tally: inherited(slot)? })
    }

    fn tally(&mut self) -> &mut Tally {
        &mut self.tally
    }
}

impl State for Renamed {
    fn load(slot: &Loading) -> Result<Self, BoxError> {
        Ok(Self { total: inherited(slot)? })
    }

    fn tally(&mut self) -> &mut Tally {
        &mut self.total
    }
}

impl State for Faulty {
    fn load(_: &Loading) -> Result<Self, BoxError> {
        Ok(Self::default())
    }

    fn tally(&mut self) -> &mut Tally {
        &mut self.tally
    }
}

/// Returns the tally in the state of any release, or a new one if the slot has no state.
fn inherited(slot: &Loading) -> Result<Tally, BoxError> {
    if let Some(old) = slot.inherit::<Cbor<First>>()? {
        return Ok(old.tally.clone());
    }
    if let Some(old) = slot.inherit::<Cbor<Renamed>>()? {
        return Ok(old.total.clone());
    }
    Ok(slot.inherit::<Cbor<Faulty>>()?.map(|old| old.tally.clone()).unwrap_or_default())
}

/// Returns the last change in the `checkpoint` of any release.
pub(super) fn last_change_in(checkpoint: Bytes) -> ChangeId {
    #[derive(Serialize, Deserialize)]
    struct Any {
        #[serde(alias = "total")]
        tally: Tally,
    }

    let state: Any = CborCodec::decode(checkpoint).expect("a checkpoint of some release");
    state.tally.last
}
