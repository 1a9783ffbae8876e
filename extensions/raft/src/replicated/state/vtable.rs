//! [`Vtable`]: all that a replica needs to know about the type `S` of its state machine.
//!
//! A user's crate compiles this module for each `S`, so keep it small.
//!
//! `Replicated` boxes the user's state machine and commands, so that openraft never sees their
//! types.
//!
//! The codec chooses the form of CBOR by a round trip of the typed value, and tags the value as a
//! whole. So the vtable encodes whole entries, and never a command by itself.

pub(crate) mod services;

use std::io;
use std::sync::Arc;

use chinwag::codec::{CborCodec, CodecError};
use chinwag::extension::IgnoredFields;
use chinwag::messages::Codec;
use chinwag::{Bytes, Node};
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::EntryOf;
use openraft::{Entry, EntryPayload};

use super::erased::{AnyMachine, AnyTypes, AnyValue};
use crate::log::{CodecFns, decodable_len, encode, encode_decodable};
use crate::replicated::bridge::{Proposal, Types};
use crate::replicated::replica::Replica;
use crate::shards::ServiceNames;
use crate::{ReplicaError, StateMachine};

type AnyAppend = AppendEntriesRequest<AnyTypes>;
type AnyEntry = EntryOf<AnyTypes>;
type ReceivedEntry = (AnyEntry, Option<IgnoredFields>);

/// [`IgnoredFields::needed_by`] for some type.
pub(crate) type NeededField = for<'a> fn(&'a IgnoredFields, &[u8]) -> Option<&'a str>;

/// The constants and the functions of one type of state machine.
pub(crate) struct Vtable {
    pub(crate) names: ServiceNames,
    /// See [`StateMachine::IS_IN_ONCE`].
    pub(crate) is_in_once: bool,
    pub(crate) entries: CodecFns<AnyEntry>,
    pub(crate) snapshots: CodecFns<AnyValue>,
    /// See [`decode_commands`].
    decode_commands: fn(Bytes) -> Result<AnyAppend, CodecError>,
    /// See [`receive_entry`].
    pub(crate) receive_entry: fn(&Bytes) -> Result<ReceivedEntry, CodecError>,
    /// [`IgnoredFields::needed_by`] the type of the entries.
    pub(crate) needed_field: NeededField,
    /// See [`check_command`].
    pub(crate) check_command: fn(AnyValue) -> io::Result<(AnyValue, usize)>,
    /// See [`services::add`].
    pub(crate) add_service: fn(&Node, Arc<Replica>) -> Result<(), ReplicaError>,
    /// See [`services::remove`].
    pub(crate) remove_service: fn(&Node, Option<u64>),
}

impl Vtable {
    pub(crate) fn of<S: StateMachine>() -> &'static Self {
        &const {
            Self {
                names: ServiceNames::of::<Types<S>>(),
                is_in_once: S::IS_IN_ONCE,
                entries: CodecFns {
                    encode: |entry| encode(&typed::<S>(entry)),
                    decode: |bytes| CborCodec::decode(bytes).map(erased::<S>),
                },
                snapshots: CodecFns {
                    encode: |copy| encode_decodable(copy.downcast::<S::Snapshot>()),
                    decode: |bytes| {
                        CborCodec::decode(bytes)
                            .map(|snapshot: S::Snapshot| AnyValue::new(snapshot))
                    },
                },
                decode_commands: decode_commands::<S>,
                receive_entry: receive_entry::<S>,
                needed_field: IgnoredFields::needed_by::<EntryOf<Types<S>>>,
                check_command: check_command::<S>,
                add_service: services::add::<S>,
                remove_service: services::remove::<S>,
            }
        }
    }

    /// Decodes a request of `Append`. Nearly all are heartbeats, which hold no command. So they
    /// need no code from the user's crate, which may be unoptimised.
    pub(crate) fn decode_append(&self, bytes: Bytes) -> Result<AnyAppend, CodecError> {
        CborCodec::decode(bytes.clone()).or_else(|_| (self.decode_commands)(bytes))
    }
}

/// Decodes a request of `Append` with commands, as a member of [`start`](crate::start) sends it.
fn decode_commands<S: StateMachine>(bytes: Bytes) -> Result<AnyAppend, CodecError> {
    let request: AppendEntriesRequest<Types<S>> = CborCodec::decode(bytes)?;
    let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
    let entries = entries.into_iter().map(erased::<S>).collect();
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

/// Decodes an entry that the leader has sent, and finds the fields that this program ignores.
fn receive_entry<S: StateMachine>(bytes: &Bytes) -> Result<ReceivedEntry, CodecError> {
    let entry = CborCodec::decode(bytes.clone())?;
    let ignored = IgnoredFields::find(bytes, &entry);
    Ok((erased::<S>(entry), ignored))
}

/// Returns `command` and the length of its CBOR, if the followers can decode it. An entry that they
/// cannot decode would block all later ones.
fn check_command<S: StateMachine>(command: AnyValue) -> io::Result<(AnyValue, usize)> {
    // The four arrays nest the command as deep as it is nested in a request to a follower.
    let nested = [[[[command.downcast::<S::Command>()]]]];
    let len = decodable_len(&nested)?;

    let [[[[command]]]] = nested;
    Ok((AnyValue::new(command), len))
}

fn typed<S: StateMachine>(entry: AnyEntry) -> EntryOf<Types<S>> {
    map_command::<AnyMachine, S>(entry, AnyValue::downcast)
}

fn erased<S: StateMachine>(entry: EntryOf<Types<S>>) -> AnyEntry {
    map_command::<S, AnyMachine>(entry, AnyValue::new)
}

fn map_command<A: StateMachine, B: StateMachine>(
    entry: EntryOf<Types<A>>,
    map: fn(A::Command) -> B::Command,
) -> EntryOf<Types<B>> {
    let payload = match entry.payload {
        EntryPayload::Normal(Proposal(command)) => EntryPayload::Normal(Proposal(map(command))),
        EntryPayload::Membership(voters) => EntryPayload::Membership(voters),
        EntryPayload::Blank => EntryPayload::Blank,
    };
    Entry { log_id: entry.log_id, payload }
}
