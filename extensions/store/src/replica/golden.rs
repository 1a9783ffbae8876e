//! The messages of a release (`tests/upgrade/golden/README.md`) are read whole, and written alike.

use chinwag::{Bytes, Timestamp, View, body};

use super::wire::{AskReceipts, Named, ReceiptsReply, Seqno};

fn read(file: &str) -> Bytes {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/upgrade/golden/cf7fada8/store");
    std::fs::read(format!("{folder}/{file}")).expect("a golden file").into()
}

#[test]
fn a_request_for_receipts_is_read_whole_and_written_alike() {
    let recorded = read("receipts-request.bin");
    let asked = View::<AskReceipts>::new(recorded.clone()).expect("it is valid");
    assert_eq!((asked.replica_id().id.get(), asked.replica_id().storage.0), (3, 1 << 40));

    let stamp = Timestamp::from_raw(1 << 50).into();
    let tombstones = vec![Named { key: b"alan".to_vec(), stamp, node: 2 }];
    let request = AskReceipts { id: 3, storage: 1 << 40, keyspace: "users".into(), tombstones };
    assert_eq!(body::encode(&request).expect("encoded"), recorded);
}

#[test]
fn receipts_are_read_whole_and_written_alike() {
    let recorded = read("receipts-reply.bin");
    let seqno = Seqno { epoch: 1 << 45, count: 9 };
    let reply = View::<Option<ReceiptsReply>>::new(recorded.clone()).expect("it is valid");
    let reply = reply.as_ref().expect("the keeper is known");
    assert_eq!((&reply.are_held[..], reply.seqno.check()), (&[true, false][..], seqno));

    let reply = Some(ReceiptsReply { are_held: vec![true, false], seqno });
    assert_eq!(body::encode(&reply).expect("encoded"), recorded);
}
