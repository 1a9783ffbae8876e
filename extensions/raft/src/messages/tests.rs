use std::path::Path;

use chinwag::codec::CborCodec;
use chinwag::messages::Codec;
use openraft::raft::VoteResponse;
use openraft::testing::log_id;
use openraft::{EmptyNode, Vote};

use super::*;
use crate::OnNode;

openraft::declare_raft_types!(Types: Node = EmptyNode, AsyncRuntime = OnNode);

impl RaftGroup for Types {
    const SERVICE: &'static str = "test";
}

/// Compares `message` with the bytes that a release has sent (`tests/upgrade/golden/README.md`).
#[track_caller]
fn assert_golden<T>(name: &str, message: &T)
where
    CborCodec: Codec<T>,
{
    let folder =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/upgrade/golden/344bef83/raft");
    let recorded = std::fs::read(folder.join(name)).expect("a golden file");
    assert_eq!(CborCodec::encode(message).expect("encoded"), recorded, "{name}");

    let read: T = CborCodec::decode(recorded.clone().into()).expect("decoded");
    assert_eq!(CborCodec::encode(&read).expect("encoded"), recorded, "{name} is read whole");
}

#[test]
fn the_messages_keep_their_bytes() {
    let vote = Vote::new_committed(3, 1);
    let last = Some(log_id::<Types>(3, 1, 7));

    let replies: [AppendEntriesResponse<Types>; 4] = [
        AppendEntriesResponse::Success,
        AppendEntriesResponse::PartialSuccess(last),
        AppendEntriesResponse::Conflict,
        AppendEntriesResponse::HigherVote(vote),
    ];
    assert_golden("append-replies.cbor", &replies);

    let request = VoteRequest::from(raft::VoteRequest::<Types>::new(vote, last));
    assert_golden("vote.cbor", &(request, VoteResponse::<Types>::new(vote, last, true)));
}

#[test]
fn only_a_transfer_from_the_voters_term_overrides_its_lease() {
    let leader = Vote::new_committed(3, 1);
    let successor = Vote::new_committed(4, 3);
    let cases =
        [(Some(leader), leader, true), (None, leader, false), (Some(leader), successor, false)];

    for (leadership_transfer_from, own, overrides) in cases {
        let vote = Vote::new(4, 2);
        let sent = raft::VoteRequest::<Types> { vote, last_log_id: None, leadership_transfer_from };
        let received = VoteRequest::from(sent).for_voter(own);
        assert_eq!(received.leadership_transfer_from, overrides.then_some(own));
    }
}
