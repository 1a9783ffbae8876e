//! The methods by which the members of a group call each other. Their bodies are CBOR, of
//! openraft's types and those in [`crate::messages`].

use std::collections::BTreeMap;
use std::marker::PhantomData;

use chinwag::codec::{CborCodec, CodecError};
use chinwag::extension::IgnoredFields;
use chinwag::messages::{Cbor, Codec, Encoded, Layouts, Method, Never, Streaming};
use chinwag::{Bytes, Raw};
use openraft::raft::{
    SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
};
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use serde::{Deserialize, Serialize};

use crate::group::RaftGroup;
use crate::messages::{AppendEntriesResponse, VoteRequest};

/// Declares methods whose replies are CBOR. One that has a type after `with` is a stream, whose
/// caller sends chunks of that type.
macro_rules! methods {
    ($(
        $(#[$doc:meta])* $method:ident $name:literal: $request:ty => $reply:ty $(, with $chunk:ty)?;
    )*) => {$(
        $(#[$doc])*
        pub(crate) struct $method<C>(PhantomData<C>);

        impl<C: RaftGroup> Method for $method<C> {
            type Request = $request;
            type Reply = Cbor<$reply>;
            const NAME: &'static str = $name;
            const LAYOUTS: Layouts = Layouts::NONE;
        }

        $(impl<C: RaftGroup> Streaming for $method<C> {
            type In = $chunk;
            type Out = Never;
        })?
    )*};
}

methods! {
    /// Appends entries, or is a heartbeat. The request is an `AppendEntriesRequest`. The member
    /// itself encodes and decodes it, because the `C` of `Replicated` does not know the type of its
    /// commands.
    Append "append": CborBytes => AppendEntriesResponse<C>;
    /// A request of [`Append`] that is too large for one message, streamed in chunks.
    AppendLarge "append large": Cbor<()> => AppendEntriesResponse<C>, with Raw;
    /// [`Append`] with the entries as the leader has saved them: see [`verbatim`](crate::verbatim).
    AppendVerbatim "append verbatim": Raw => Appended<C>;
    /// A request of [`AppendVerbatim`] that is too large for one message, streamed in chunks.
    AppendVerbatimLarge "append verbatim large": Cbor<()> => Appended<C>, with Raw;
    Vote "vote": Cbor<VoteRequest<C>> => VoteResponse<C>;
    PreVote "pre-vote": Cbor<VoteRequest<C>> => VoteResponse<C>;
    Transfer "transfer leader": Cbor<TransferLeaderRequest<C>> => TransferLeaderResponse<C>;
    /// Installs a snapshot. The request holds its metadata, and its data follows in chunks.
    Install "install snapshot":
        Cbor<(VoteOf<C>, SnapshotMetaOf<C>)> => SnapshotResponse<C>, with Raw;
}

/// Bytes that are CBOR already. Unlike `Raw`, this body has the layout hash of [`Cbor`].
pub(crate) type CborBytes = Encoded<Bytes, PassThrough>;

/// The codec of [`CborBytes`].
pub(crate) enum PassThrough {}

impl Codec<Bytes> for PassThrough {
    const NAME: &'static str = <CborCodec as Codec<()>>::NAME;

    fn encode(bytes: &Bytes) -> Result<Vec<u8>, CodecError> {
        Ok(bytes.to_vec())
    }

    fn decode(bytes: Bytes) -> Result<Bytes, CodecError> {
        Ok(bytes)
    }
}

/// The reply to [`AppendVerbatim`].
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum Appended<C: RaftGroup> {
    /// The follower has taken no entry, because it ignores fields: see [`crate::harmless`].
    Ignores(IgnoredInBatch),
    #[serde(untagged)]
    Answer(AppendEntriesResponse<C>),
}

/// The fields that a follower ignores, by the position of their entry in its batch.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct IgnoredInBatch(pub(crate) BTreeMap<usize, IgnoredFields>);

impl IgnoredInBatch {
    pub(crate) fn checksum(&self) -> u64 {
        self.0.values().map(IgnoredFields::checksum).fold(0, u64::wrapping_add)
    }
}

/// Asks a voter whether it would take the leadership over.
pub(crate) struct MayCampaign;

impl Method for MayCampaign {
    type Request = Cbor<()>;
    type Reply = Cbor<bool>;
    const NAME: &'static str = "may stand";
    const LAYOUTS: Layouts = Layouts::NONE;
}
