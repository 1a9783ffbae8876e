//! Compares openraft's messages with the bytes that release 344bef83 sent
//! (`tests/upgrade/golden/README.md`). They are the wire format of a group, so another version of
//! openraft must not change them. The unit tests of `chinwag-openraft` cover the messages of its
//! own.

mod relay;
mod replicated;
mod shapes;

use std::collections::BTreeSet;
use std::path::Path;

use chinwag::codec::CborCodec;
use chinwag::messages::Codec;
use chinwag_openraft::bridge::Proposal;
use openraft::Membership;
use openraft::entry::RaftEntry;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
};
use openraft::testing::log_id;
use openraft::type_config::alias::{EntryOf, SnapshotMetaOf, VoteOf};
use raft_kv::{Command, Kv};

type Types = chinwag_openraft::bridge::Types<Kv>;

#[track_caller]
fn assert_golden<T>(name: &str, message: &T)
where
    CborCodec: Codec<T>,
{
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("upgrade/golden/344bef83/raft");
    let recorded = std::fs::read(folder.join(format!("{name}.cbor"))).expect("a golden file");
    assert_eq!(CborCodec::encode(message).expect("encoded"), recorded, "{name}");
    let read: T = CborCodec::decode(recorded.clone().into()).expect("decoded");
    assert_eq!(CborCodec::encode(&read).expect("encoded"), recorded, "{name} is read whole");
}

#[test]
fn messages_keep_their_bytes() {
    let vote = VoteOf::<Types>::new_committed(3, 1);
    let at = |index| log_id::<Types>(3, 1, index);
    let voters = Membership::new_with_defaults(vec![BTreeSet::from([1, 2, 3])], [4]);
    let entries = vec![
        EntryOf::<Types>::new_blank(at(8)),
        EntryOf::<Types>::new_normal(
            at(9),
            Proposal(Command { key: "k".into(), value: Some("v".into()) }),
        ),
        EntryOf::<Types>::new_membership(at(10), voters),
    ];
    let last = Some(at(7));
    let append =
        AppendEntriesRequest::<Types> { vote, prev_log_id: last, entries, leader_commit: last };
    assert_golden("append", &append);
    let done: TransferLeaderResponse<Types> = Ok(());
    assert_golden("transfer", &(TransferLeaderRequest::<Types>::new(vote, 2, last), done));
    let snapshot = SnapshotMetaOf::<Types> { last_log_id: last, ..Default::default() };
    assert_golden("install", &((vote, snapshot), SnapshotResponse::<Types>::new(vote)));
}
