//! What is refused before anything is sent.

use alloc::vec;

use super::*;
use crate::rpc::types::fingerprint::Fingerprint;
use crate::rpc::types::shape::Shape;

#[test]
fn s5_7_1_a_message_is_within_what_the_peer_accepts() {
    let limits = Limits { message_len_max: 100, headers_len_max: 10 };
    let headers = Headers::new().with("key", b"1234").expect("it is short");
    let (short, many) = (vec![Bytes::new()], vec![Bytes::new(); ATTACHMENTS_MAX + 1]);
    let request = |body| Request {
        service: "s",
        method: "m",
        fingerprint: Fingerprint::new(1),
        headers: Headers::new(),
        deadline: None,
        body,
        attachments: &[],
        shape: Shape::UNARY,
        chunk_len_max: 101,
        depth: 0,
        caller: 0,
    };
    let (fits, long) = ([0; 100], [0; 101]);
    for (request, expected) in [
        (request((&fits).into()), Ok(())),
        (request((&long).into()), Err(RequestError::TooLarge { len: 101, len_max: 100 })),
        // The body is padded before what is attached.
        (
            Request { attachments: &short, ..request((&fits).into()) },
            Err(RequestError::TooLarge { len: 112, len_max: 100 }),
        ),
        (
            Request { attachments: &many, ..request((&[]).into()) },
            Err(RequestError::TooLarge { len: 0, len_max: 100 }),
        ),
        (Request { headers: headers.clone(), ..request((&fits).into()) }, Ok(())),
        (
            Request { headers: headers.with("k", b"").expect("short"), ..request((&fits).into()) },
            Err(RequestError::HeadersTooLarge { len: 14, len_max: 10 }),
        ),
        (
            Request { shape: Shape::CLIENT_STREAMING, ..request((&fits).into()) },
            Err(RequestError::ChunkTooLarge { len: 101, len_max: 100 }),
        ),
        (Request { method: "", ..request((&long).into()) }, Err(RequestError::Name)),
    ] {
        assert_eq!(limits.check(&request), expected);
    }
}
