//! Every kind of call that `#[service]` generates.

use std::sync::Mutex;

use chinwag_tokio::messages::{Method, Streaming};
use chinwag_tokio::protocol::rpc::Config;
use chinwag_tokio::server::Handler;
use chinwag_tokio::{
    Bytes, Code, Context, Incoming, Outgoing, Raw, Status, View, message, service,
};
use tokio::sync::mpsc;

use crate::common::{in_time, lock, pair};

#[message(name = "add", reply = u64, idempotent)]
struct Add(u64);

#[message(name = "note")]
struct Note(String);

#[message(name = "upload", reply = u64, incoming = Raw, chunk_len_max = 1 << 17)]
struct Upload;

#[message(name = "count", outgoing = u32)]
struct Count {
    to: u32,
}

#[service(name = "counter")]
trait Counter {
    async fn add(&self, add: View<Add>) -> Result<u64, Status>;

    /// This method deliberately has the same name as `Client::send`.
    #[method(one_way, serial)]
    async fn send(&self, note: View<Note>);

    async fn upload(&self, _: View<Upload>, chunks: Incoming<Raw>) -> Result<u64, Status>;

    async fn count(&self, numbers: Outgoing<u32>, count: View<Count>) -> Result<(), Status>;

    #[method(name = "echo", long)]
    async fn echo(&self, bytes: Bytes) -> Raw {
        Raw(bytes)
    }

    #[method(name = "who")]
    async fn who_calls(&self, cx: &Context) -> u64 {
        cx.caller().id.get()
    }

    #[cfg(any())]
    async fn absent(&self, absent: View<NoSuchType>);
}

struct Tally(Mutex<u64>, mpsc::UnboundedSender<String>);

impl Counter for Tally {
    async fn add(&self, add: View<Add>) -> Result<u64, Status> {
        let mut sum = lock(&self.0);
        *sum = sum.checked_add(add.0.into()).ok_or(Status::new(Code::AppError, "too much"))?;
        Ok(*sum)
    }

    async fn send(&self, note: View<Note>) {
        self.1.send(note.0.to_string()).expect("the test waits");
    }

    async fn upload(&self, _: View<Upload>, mut chunks: Incoming<Raw>) -> Result<u64, Status> {
        let mut len = 0;
        while let Some(chunk) = chunks.next().await {
            len += chunk?.len() as u64;
        }
        Ok(len)
    }

    async fn count(&self, mut numbers: Outgoing<u32>, count: View<Count>) -> Result<(), Status> {
        for number in 1..=count.to.into() {
            numbers.send(&number).await?;
        }
        Ok(())
    }
}

const _: () = {
    assert!(<Add as Method>::IDEMPOTENT && !<Note as Method>::IDEMPOTENT);
    assert!(<Upload as Streaming>::CHUNK_LEN_MAX == 1 << 17);
    assert!(<CounterService as Handler<Note>>::IS_SERIAL);
    assert!(<CounterService as Handler<CounterEcho>>::IS_LONG);
    assert!(!<CounterService as Handler<CounterWhoCalls>>::IS_LONG);
};

#[tokio::test]
async fn a_trait_gives_a_service_and_its_client() {
    in_time(async {
        let (one, two, _) = pair(Config::default()).await;
        let (notes, mut noted) = mpsc::unbounded_channel();
        two.add_service(CounterService(Tally(Mutex::new(0), notes))).expect("added");
        let mut counter = CounterClient(one.client(2).sender());

        assert_eq!(*counter.add(&Add(2)).await.expect("added"), 2);
        assert_eq!(*CounterClient(one.balanced()).add(&Add(3)).await.expect("added"), 5);
        assert_eq!(counter.add(&Add(u64::MAX)).await.expect_err("fails").message, "too much");
        assert_eq!(counter.echo(&vec![7].into()).await.expect("echoed"), [7][..]);
        assert_eq!(*counter.who_calls().await.expect("answered"), 1);

        counter.send(&Note("hello".into())).await.expect("sent");
        counter.0.flush().await.expect("begun");
        assert_eq!(noted.recv().await.as_deref(), Some("hello"));

        let mut upload = counter.upload(&Upload).await.expect("opened");
        upload.send(&vec![0; 100_000].into()).await.expect("sent");
        assert_eq!(*upload.reply().await.expect("uploaded").body, 100_000);

        let (mut count, mut counted) = (counter.count(&Count { to: 3 }).await.expect("opened"), 0);
        while let Some(number) = count.next().await {
            counted = 10 * counted + number.expect("a chunk").to_native();
        }
        assert_eq!(counted, 123);
    })
    .await;
}

struct Constant<T>(T);

#[service(name = "constant")]
impl<T: Copy + Into<u64> + Send + Sync + 'static> Constant<T> {
    async fn handle(&self, add: View<Add>) -> u64 {
        self.0.into() + add.0
    }
}

#[tokio::test]
async fn a_generic_type_is_a_service() {
    in_time(async {
        let (one, two, _) = pair(Config::default()).await;
        two.add_service(Constant(4_u8)).expect("added");
        let client = ConstantClient(one.client::<Constant<u8>>(2));
        assert_eq!(*client.handle(&Add(1)).await.expect("answered"), 5);
    })
    .await;
}

#[message(name = "chain")]
struct Chain(Option<Box<Chain>>);

struct Chains;

#[service(name = "chains")]
impl Chains {
    async fn take(&self, _: View<Chain>) {}
}

#[tokio::test]
async fn a_message_that_is_nested_too_deeply_is_refused_as_that() {
    in_time(async {
        let (one, two, _) = pair(Config::default()).await;
        two.add_service(Chains).expect("added");
        let chains = ChainsClient(one.client(2));
        let chain = |boxes| (0..boxes).fold(Chain(None), |rest, _| Chain(Some(Box::new(rest))));
        chains.take(&chain(62)).await.expect("as deep as it may be");
        for boxes in [63, 64, 200] {
            let refused = chains.take(&chain(boxes)).await.expect_err("too deep");
            assert!(refused.message.contains("nested too deeply"), "{refused}");
            assert!(refused.message.contains("at most 62 deep") && !refused.may_have_run());
        }
    })
    .await;
}

#[test]
fn a_malformed_message_says_where() {
    let fault = |bytes: &[u8]| {
        let viewed = View::<Vec<String>>::new(Bytes::copy_from_slice(bytes));
        viewed.expect_err("malformed").to_string()
    };
    let texts = vec!["the first text".to_owned(), "the second text".to_owned()];
    let mut bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&texts).expect("encoded");
    assert!(fault(&bytes[..3]).ends_with("has at least 8 bytes, and not 3"));
    bytes[20] = 0xff;
    let invalid = fault(&bytes);
    assert!(invalid.contains("the value at byte 14 of 56, at depth 2,"), "{invalid}");
}
