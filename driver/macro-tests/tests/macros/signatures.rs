//! The signatures that `#[service]` accepts. The macro decides by types, not by their names.
#![deny(warnings)]

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use chinwag_tokio::messages::{Json, Method, layouts_text};
use chinwag_tokio::{
    Bytes as Blob, Code, Context as Call, Outgoing, Raw, Service, Status, View, View as Seen,
    message, service,
};

use crate::cluster;

#[message(derive(Debug, PartialEq))]
struct Item {
    name: String,
}

#[derive(Default)]
struct Calculator(AtomicU32);

#[service(name = "calculator", own_mailbox)]
impl Calculator {
    const START: u32 = 10;

    async fn open() -> Self {
        Self(Self::START.into())
    }

    fn total(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }

    #[method(name = "add")]
    async fn add(&self, a: u32, b: u32) -> u32 {
        self.0.fetch_add(a + b, Ordering::SeqCst);
        a + b
    }

    #[method(name = "rename")]
    async fn rename(&self, mut item: Item) -> Item {
        item.name += "!";
        item
    }

    #[method(name = "repeat")]
    async fn repeat(
        &self,
        (r#type, _): (String, u8),
        mut to: Outgoing<String>,
        r#for: u8,
    ) -> Result<(), Status> {
        to.send(&r#type.repeat(r#for.into())).await
    }
}

#[tokio::test]
async fn a_function_takes_its_values_as_in_tarpc() -> Result<(), Status> {
    let [one, two] = cluster().await;
    let calculator = Arc::new(Calculator::open().await);
    two.add_service(calculator.clone())?;
    let client = CalculatorClient(one.client(2));
    assert_eq!(*client.add(1, 2).await?, 3);
    assert_eq!(*CalculatorClient(one.balanced()).add(3, 4).await?, 7);
    assert_eq!(calculator.total(), 20);
    assert_eq!(client.rename(Item { name: "a".into() }).await?.into_owned()?.name, "a!");
    let mut repeated = client.repeat(("ab".into(), 0), 2).await?;
    assert_eq!(repeated.next().await.expect("a chunk")?, "abab");

    assert_eq!(layouts_text::<Arc<Calculator>>()?, layouts_text::<Calculator>()?);
    const { assert!(<Arc<Calculator> as Service>::HAS_OWN_MAILBOX && !Names::HAS_OWN_MAILBOX) };
    assert!(two.add_service(Calculator::default()).is_err() && two.remove_service::<Calculator>());
    assert_eq!(client.add(1, 2).await.expect_err("removed").code, Code::UnknownService);
    Ok(())
}

#[message(derive(Debug, PartialEq))]
enum LookupResult {
    Found(u8),
}

#[message]
struct PageResult<T>(Vec<T>);

#[message(app_error = "missing", derive(Debug, PartialEq))]
struct Missing;

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("missing")
    }
}

#[message(name = "look up", reply = LookupResult)]
struct Lookup;

#[message(name = "try", reply = Result<u8, Missing>)]
struct Try;

#[message]
struct Bytes(u8);

#[message]
struct NamesPut(u8);

type NamedResult<T> = Result<T, Missing>;
type WholeResult = Result<u8, Status>;
type Fallible<T> = Result<T, Status>;
type Outcome = Result<u8, Missing>;
type Query = Json<String>;

struct Names;

#[service(name = "names")]
impl Names {
    async fn look_up(&self, _: View<Lookup>) -> LookupResult {
        LookupResult::Found(1)
    }

    async fn attempt(&self, _: View<Try>) -> Result<u8, Missing> {
        Err(Missing)
    }

    #[method(name = "find")]
    async fn find(&self) -> LookupResult {
        LookupResult::Found(2)
    }

    #[method(name = "page")]
    async fn page(&self) -> PageResult<u8> {
        PageResult(vec![3])
    }

    #[method(name = "parse")]
    async fn parse(&self) -> Result<u8, String> {
        Err("no number".into())
    }

    #[method(name = "fails")]
    async fn fails(&self) -> NamedResult<u8> {
        Err(Missing)
    }

    #[method(name = "outcome")]
    async fn outcome(&self) -> Outcome {
        Err(Missing)
    }

    #[method(name = "declared", reply = Result<u8, Missing>)]
    async fn declared(&self) -> Result<u8, Missing> {
        Err(Missing)
    }

    #[method(name = "whole")]
    async fn whole(&self) -> WholeResult {
        Ok(4)
    }

    #[method(name = "fallible", one_way)]
    async fn fallible(&self) -> Fallible<()> {
        Ok(())
    }

    #[method(name = "client")]
    async fn client(&self, call: &Call) -> u64 {
        call.caller().id.get()
    }

    #[method(name = "put")]
    async fn put(&self, put: Seen<NamesPut>) -> u8 {
        put.0
    }

    #[method(name = "own bytes", marker = TakeBytes)]
    async fn own_bytes(&self, bytes: Bytes) -> u8 {
        bytes.0
    }

    #[method(name = "blob")]
    async fn blob(&self, blob: Blob) -> Raw {
        blob.into()
    }

    #[method(name = "query")]
    async fn query(&self, query: Query) -> String {
        query.into_inner()
    }

    #[cfg_attr(all(), inline, cfg_attr(not(any()), method(name = "on")))]
    #[cfg_attr(any(), method(name = "off", idempotent))]
    async fn conditional(&self) {}

    #[deprecated = "use `find`"]
    #[method(name = "old")]
    async fn old(&self) {}
}

#[tokio::test]
async fn the_reply_follows_from_the_type() -> Result<(), Status> {
    let [one, two] = cluster().await;
    two.add_service(Names)?;
    let names = NamesClient(one.client(2));
    assert_eq!(names.look_up(&Lookup).await?, LookupResult::Found(1));
    assert_eq!(names.find().await?, LookupResult::Found(2));
    assert_eq!(names.page().await?.0, [3]);
    assert_eq!(names.attempt(&Try).await?.into_owned()?, Err(Missing));
    assert_eq!(names.parse().await?.into_owned()?, Err("no number".into()));
    assert_eq!(names.declared().await?.into_owned()?, Err(Missing));
    assert_eq!(names.whole().await?, 4);
    names.fallible().await?;
    // Both methods return a `Result<u8, Missing>`. The name of the return type decides whether an
    // `Err` fails the call or is part of the reply.
    assert_eq!(names.fails().await.expect_err("fails").app_error(), Some(Missing));
    assert_eq!(names.outcome().await?.into_owned()?, Err(Missing));
    Ok(())
}

#[tokio::test]
async fn no_name_is_special() -> Result<(), Status> {
    let [one, two] = cluster().await;
    two.add_service(Names)?;
    let names = NamesClient(one.client(2));
    assert_eq!(names.client().await?, 1);
    assert_eq!(names.put(&NamesPut(5)).await?, 5);
    assert_eq!(names.own_bytes(Bytes(6)).await?, 6);
    assert_eq!(names.blob(&vec![7].into()).await?, [7][..]);
    assert_eq!(names.query(&"text".to_owned().into()).await?, "text");
    names.conditional().await?;
    names.old().await?;
    let markers = [NamesClientMethod::NAME, NamesPutMethod::NAME, TakeBytes::NAME];
    assert_eq!(markers, ["client", "put", "own bytes"]);
    assert_eq!((NamesConditional::NAME, NamesConditional::IDEMPOTENT), ("on", false));
    Ok(())
}

#[service(name = "shelf")]
trait Shelf {
    fn capacity(&self) -> u32;

    fn unit() -> u32 {
        1
    }

    #[method(name = "service")]
    async fn service(&self, used: u32, more: u32) -> Fallible<u32> {
        Ok(self.capacity() - used - more - Self::unit())
    }

    #[deprecated]
    #[method(name = "old")]
    async fn old(&self) {}
}

struct Small;

impl Shelf for Small {
    fn capacity(&self) -> u32 {
        10
    }
}

#[tokio::test]
async fn a_trait_takes_the_same_functions() -> Result<(), Status> {
    let [one, two] = cluster().await;
    two.add_service(Arc::new(ShelfService(Small)))?;
    assert_eq!(ShelfClient(one.client(2)).service(2, 3).await?, 4);
    Ok(())
}

/// Handlers whose error type a generated method cannot name.
#[expect(unreachable_pub, reason = "a public function may return a private error")]
mod errors_without_a_name {
    use super::*;

    pub(super) struct Generic<E>(pub(super) fn() -> E);

    #[service(name = "generic")]
    impl<E: Into<Status> + 'static> Generic<E> {
        #[method(name = "parameter")]
        pub async fn parameter(&self) -> Result<u8, E> {
            Err(self.0())
        }

        #[method(name = "opaque")]
        pub async fn opaque(&self) -> Result<u8, impl Into<Status>> {
            Err(Missing)
        }

        #[method(name = "private")]
        pub async fn private(&self) -> Result<u8, Missing> {
            Err(Missing)
        }
    }
}

#[tokio::test]
async fn an_error_may_be_generic_opaque_or_private() -> Result<(), Status> {
    use errors_without_a_name::{Generic, GenericClient};
    let [one, two] = cluster().await;
    two.add_service(Generic(|| Missing))?;
    let client = GenericClient(one.client::<Generic<Missing>>(2));
    for result in [client.parameter().await, client.opaque().await, client.private().await] {
        assert_eq!(result.expect_err("fails").app_error(), Some(Missing));
    }
    Ok(())
}
