//! A recursive message that is too deep for its receiver fails at its sender, whose stack is safe.

use std::fmt;
use std::sync::Arc;

use chinwag_tokio::codec::CodecError;
use chinwag_tokio::messages::{Body, Codec, Payload};
use chinwag_tokio::rkyv::rancor::Error;
use chinwag_tokio::with::AsEncoded;
use chinwag_tokio::{Bytes, Code, Status, View, message, rkyv, service};

use crate::cluster;

/// A depth whose serialization would overflow the stack of a thread.
const VERY_DEEP: u32 = 5_000;

#[message(name = "chain", app_error = "chain")]
struct Chain(Option<Box<Chain>>);

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a chain")
    }
}

fn chain(boxes: u32) -> Chain {
    (0..boxes).fold(Chain(None), |rest, _| Chain(Some(Box::new(rest))))
}

/// A generic type, which is searched for a `usize` before it is serialized.
#[message]
struct List<T> {
    item: T,
    rest: Option<Box<List<T>>>,
}

fn list(boxes: u32, last: usize) -> List<usize> {
    let last = List { item: last, rest: None };
    (0..boxes).fold(last, |rest, _| List { item: 0, rest: Some(Box::new(rest)) })
}

struct Chains;

#[service(name = "chains")]
impl Chains {
    async fn take(&self, _: View<Chain>) {}

    #[method(name = "give")]
    async fn give(&self, boxes: u32) -> Chain {
        chain(boxes)
    }

    #[method(name = "list")]
    async fn list(&self, boxes: u32) -> List<usize> {
        list(boxes, 0)
    }

    #[method(name = "fail")]
    async fn fail(&self, boxes: u32) -> Result<(), Chain> {
        Err(chain(boxes))
    }
}

#[tokio::test]
async fn a_very_deep_request_reply_or_error_fails_only_its_call() -> Result<(), Status> {
    let [one, two] = cluster().await;
    two.add_service(Chains)?;
    let chains = ChainsClient(one.client(2));

    let unsent = chains.take(&chain(VERY_DEEP)).await.expect_err("too deep");
    assert!(unsent.message.contains("nested too deeply") && unsent.never_sent(), "{unsent}");

    let failures = [
        chains.give(VERY_DEEP).await.expect_err("too deep"),
        chains.list(VERY_DEEP).await.expect_err("too deep"),
        chains.fail(VERY_DEEP).await.expect_err("too deep"),
    ];
    for failed in failures {
        assert_eq!(failed.code, Code::Internal, "{failed}");
        assert!(failed.message.contains("not encoded: it is nested too deeply"), "{failed}");
    }

    chains.give(62).await?;
    assert!(chains.fail(20).await.expect_err("it fails").app_error::<Chain>().is_some());
    Ok(())
}

/// Returns whether a receiver accepts `value` as rkyv writes it. Asserts that it is sent then.
#[track_caller]
fn is_accepted<T: Payload>(value: &T) -> bool {
    let bytes = rkyv::to_bytes::<Error>(value).expect("rkyv itself has no limit");
    let is_accepted = View::<T>::new(Bytes::copy_from_slice(&bytes)).is_ok();
    if is_accepted {
        assert_eq!(value.encode().expect("it is sent"), bytes[..]);
    }
    is_accepted
}

/// Two recursive types with only one pointer in their cycle.
#[message]
struct Expression {
    #[rkyv(omit_bounds)]
    kind: Kind,
}

#[message]
enum Kind {
    Zero,
    Not(#[rkyv(omit_bounds)] Box<Expression>),
}

/// A recursive type whose nodes can be shared.
#[message]
struct Commit(Option<Arc<Commit>>);

#[test]
fn the_sender_refuses_no_depth_that_the_receiver_accepts() {
    for boxes in 60..66 {
        let negate = |inner, _| Expression { kind: Kind::Not(Box::new(inner)) };
        let expression = (0..boxes).fold(Expression { kind: Kind::Zero }, negate);
        assert_eq!(is_accepted(&expression), boxes <= 62);
        assert_eq!(is_accepted(&chain(boxes)), boxes <= 62);
        assert_eq!(chain(boxes).encode().is_ok(), boxes <= 62);
    }
    assert!(is_accepted(&Vec::from_iter((0..200).map(|_| chain(61)))));

    // Each commit comes after its parent, which is not visited again.
    let mut history = vec![Arc::new(Commit(None))];
    for _ in 0..200 {
        history.push(Arc::new(Commit(history.last().cloned())));
    }
    assert!(is_accepted(&history));
}

#[test]
fn a_number_is_checked_at_the_greatest_depth() {
    View::of(&list(62, 7)).expect("it fits");
    let refused = View::of(&list(62, usize::MAX)).expect_err("too wide");
    assert!(refused.to_string().contains("does not fit"), "{refused}");
}

/// A user's codec, which calls rkyv without a limit of depth.
enum Unlimited {}

impl Codec<Chain> for Unlimited {
    const NAME: &'static str = "unlimited";

    fn encode(value: &Chain) -> Result<Vec<u8>, CodecError> {
        Ok(rkyv::to_bytes::<Error>(value)?.into_vec())
    }

    fn decode(bytes: Bytes) -> Result<Chain, CodecError> {
        let mut aligned = rkyv::util::AlignedVec::<16>::new();
        aligned.extend_from_slice(&bytes);
        Ok(rkyv::from_bytes::<_, Error>(&aligned)?)
    }
}

#[message]
struct Envelope(#[rkyv(with = AsEncoded<Unlimited>)] Chain);

#[test]
fn a_users_own_serializer_has_no_limit_even_inside_a_message() {
    assert!(is_accepted(&Envelope(chain(100))));
}
