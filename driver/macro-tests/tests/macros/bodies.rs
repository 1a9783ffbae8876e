//! serde and prost types as bodies.

use chinwag_tokio::messages::{Cbor, Json, Proto};
use chinwag_tokio::{Bytes, Code, Incoming, Outgoing, Raw, Status, message, service};
use serde::{Deserialize, Serialize};

use crate::cluster;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Tree {
    Leaf(f64),
    Branch(Box<Tree>),
}

#[derive(Clone, PartialEq, prost::Message)]
struct List {
    #[prost(message, optional, boxed, tag = "1")]
    rest: Option<Box<List>>,
    #[prost(string, tag = "2")]
    text: String,
}

/// An rkyv message whose reply is JSON.
#[message(name = "mixed", reply = Json<Tree>)]
struct Mixed;

struct Mirror;

#[service(name = "mirror")]
impl Mirror {
    #[method(name = "json")]
    async fn json(&self, tree: Json<Tree>) -> Json<Tree> {
        tree
    }

    #[method(name = "cbor")]
    async fn cbor(&self, tree: Cbor<Tree>) -> Cbor<Tree> {
        tree
    }

    #[method(name = "texts")]
    async fn texts(&self, _: Cbor<Vec<String>>) {}

    #[method(name = "proto")]
    async fn proto(&self, list: Proto<List>) -> Proto<List> {
        list
    }

    async fn mixed(&self, _: chinwag_tokio::View<Mixed>) -> Json<Tree> {
        Tree::Leaf(1.0).into()
    }

    #[method(name = "repeat")]
    async fn repeat(
        &self,
        times: Json<usize>,
        mut texts: Incoming<Cbor<String>>,
        mut lists: Outgoing<Proto<List>>,
    ) -> Result<(), Status> {
        while let Some(text) = texts.next().await {
            lists.send(&List { rest: None, text: text?.repeat(*times) }.into()).await?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn every_kind_of_call_takes_every_codec() {
    let [one, two, three] = cluster().await;
    for node in [&two, &three] {
        node.add_service(Mirror).expect("added");
    }
    // `serde_json` reads this number exactly only with its feature `float_roundtrip`.
    let tree = Tree::Branch(Box::new(Tree::Leaf(1.071_566_039_146_582_6e-75)));
    let list = List { rest: Some(Box::default()), text: "a".into() };
    let (mirror, any) = (MirrorClient(one.client(2)), MirrorClient(one.balanced()));
    assert_eq!(*mirror.json(&tree.clone().into()).await.expect("answered"), tree);
    assert_eq!(*mirror.mixed(&Mixed).await.expect("answered"), Tree::Leaf(1.0));
    assert_eq!(any.cbor(&tree.clone().into()).await.expect("answered").into_inner(), tree);

    let all = one.fan_out::<Mirror>([2, 3]);
    let answers = all
        .request::<MirrorProto>(&list.clone().into())
        .first_and_cancel_rest(2)
        .await
        .expect("both");
    assert_eq!(answers.iter().map(|(_, reply)| &*reply.body).collect::<Vec<_>>(), [&list, &list]);

    let mut call = mirror.repeat(&2.into()).await.expect("opened");
    call.send(&"ab".to_owned().into()).await.expect("sent");
    assert_eq!(call.next().await.expect("a chunk").expect("decoded").text, "abab");
    call.reply().await.expect("ended");
}

/// The methods of `Mirror` with raw bodies, so that a caller can send any bytes.
#[service(name = "mirror")]
trait Untyped {
    #[method(name = "json")]
    async fn json(&self, bytes: Bytes) -> Raw;
    #[method(name = "cbor")]
    async fn cbor(&self, bytes: Bytes) -> Raw;
    #[method(name = "texts")]
    async fn texts(&self, bytes: Bytes);
    #[method(name = "proto")]
    async fn proto(&self, bytes: Bytes) -> Raw;
}

#[service(name = "mirror")]
trait Recoded {
    #[method(name = "json")]
    async fn json(&self, tree: Cbor<Tree>) -> Json<Tree>;
}

#[tokio::test]
async fn raw_bytes_are_the_other_end_and_another_codec_is_not() {
    let [one, two] = cluster().await;
    two.add_service(Mirror).expect("added");
    let reply = UntypedClient(one.client(2)).json(&br#"{ "Leaf": 2 }"#.to_vec().into()).await;
    assert_eq!(reply.expect("answered"), r#"{"Leaf":2.0}"#);
    let refused = RecodedClient(one.client(2)).json(&Tree::Leaf(2.0).into()).await;
    assert_refused(refused.map(drop), "the request has another layout");
}

#[tokio::test]
async fn bad_bytes_are_refused_with_their_reason() {
    let [one, two] = cluster().await;
    two.add_service(Mirror).expect("added");
    let raw = UntypedClient(one.client(2));
    let deep = |level: &[u8]| Raw::from(level.repeat(200_000));
    assert_refused(raw.json(&deep(br#"{"Branch":"#)).await.map(drop), "recursion limit");
    assert_refused(raw.cbor(&deep(b"\xa1\x66Branch")).await.map(drop), "nested too deeply");
    // Each byte opens a nested protobuf group, in a field that the type does not have.
    assert_refused(raw.proto(&deep(b"\x1b")).await.map(drop), "recursion limit");

    let unknown = format!(r#"{{"Touch{}":7}}"#, "h".repeat(100_000)).into_bytes();
    let refused = raw.json(&unknown.into()).await.map(drop);
    assert!(refused.as_ref().is_err_and(|status| status.message.len() < 500));
    assert_refused(refused, "unknown variant `Touch");

    // A list, and a text in a list, that claim 2^62 elements.
    let claim = |head: &[u8]| Raw::from([head, &(1_u64 << 62).to_be_bytes()].concat());
    assert_refused(raw.texts(&claim(b"\x9b")).await.map(drop), "not the CBOR");
    assert_refused(raw.texts(&claim(b"\x81\x7b")).await.map(drop), "not the CBOR");
    assert_refused(raw.texts(&vec![0x80, 0].into()).await.map(drop), "bytes follow the value");

    let large = Cbor::new(vec!["x".repeat(17 << 20)]);
    let refused = MirrorClient(one.client(2)).texts(&large).await.expect_err("too large");
    assert_eq!(refused.code, Code::TooLarge);
}

#[track_caller]
fn assert_refused(result: Result<(), Status>, why: &str) {
    let status = result.expect_err(why);
    assert_eq!((status.code, status.may_have_run()), (Code::SchemaMismatch, false), "{status}");
    assert!(status.message.contains(why), "{status}");
}

#[derive(Clone, PartialEq, prost::Message)]
struct Blob {
    /// prost decodes it as a slice of the request.
    #[prost(bytes = "bytes", tag = "1")]
    content: Bytes,
}

#[derive(Default)]
struct Blobs(std::sync::Mutex<Vec<Bytes>>);

#[service(name = "blobs")]
impl Blobs {
    #[method(name = "keep")]
    async fn keep(&self, blob: Proto<Blob>) {
        self.0.lock().expect("no panic").push(blob.content.clone());
    }
}

#[tokio::test]
async fn a_handler_keeps_more_prost_fields_than_the_request_budget_has_bytes() {
    let [one, two, _three] = cluster().await;
    two.add_service(Blobs::default()).expect("added");
    let blobs = BlobsClient(one.client(2));
    let blob = Proto::new(Blob { content: vec![7; 100_000].into() });

    for _ in 0..700 {
        blobs.keep(&blob).await.expect("kept");
    }
}
