//! Views that are sent, relayed and kept (`docs/messages.md`, "Sending views").

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use chinwag::protocol::rng::Rng;
use chinwag::{ByView, Bytes, Context, Incoming, Layout, Outgoing, View, message, service};
use chinwag_tests::seeds;
use futures_util::{StreamExt, stream};

use super::*;

/// A value that needs more alignment than a connection gives.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq)]
#[rkyv(attr(repr(align(32))), derive(Layout))]
struct Wide(u64, String);

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct Parcel {
    number: u64,
    /// The members that get the parcel, one after the other.
    path: Vec<u64>,
    bytes: Vec<u8>,
    words: Vec<u128>,
    names: BTreeMap<String, u16>,
    wide: Vec<Wide>,
}

impl Parcel {
    /// Draws a parcel for node 2 and then node 3. Its length is near a power of two up to 256 KiB.
    fn draw(rng: &mut Rng) -> Self {
        let len = ((1_usize << rng.index(19)) + rng.index(128)).saturating_sub(96);
        let byte = |rng: &mut Rng| rng.next_u64().to_le_bytes()[0];
        let name = |rng: &mut Rng| ("é".repeat(rng.index(12)), u16::from(byte(rng)));
        Self {
            number: rng.next_u64(),
            path: vec![2, 3],
            bytes: (0..len % 67).map(|_| byte(rng)).collect(),
            words: (0..len / 16).map(|_| u128::from(rng.next_u64()) << 33).collect(),
            names: (0..rng.index(4)).map(|_| name(rng)).collect(),
            wide: (0..rng.index(3)).map(|_| Wide(rng.next_u64(), "wide".into())).collect(),
        }
    }

    fn padded(number: u64, path: &[u64], len: usize) -> Self {
        Self { number, path: path.into(), words: vec![0; len / 16], ..Self::default() }
    }
}

/// A service that passes each parcel on along its path. Its clones share what has arrived.
#[derive(Clone, Default)]
struct Post {
    arrived: Arc<Mutex<Vec<View<Parcel>>>>,
}

#[service(name = "post")]
impl Post {
    /// The last member replies with the request.
    #[method(name = "echo")]
    async fn echo(&self, cx: &Context, parcel: View<Parcel>) -> Result<View<Parcel>, Status> {
        let Some(next) = next(cx, &parcel) else { return Ok(parcel) };
        PostClient(cx.client(next)).by_view().echo(&parcel).await
    }

    #[method(name = "deliver", one_way)]
    async fn deliver(&self, cx: &Context, parcel: View<Parcel>) -> Result<(), Status> {
        let Some(next) = next(cx, &parcel) else { return self.keep(parcel).await };
        PostClient(cx.client(next).timeout(FAR)).by_view().deliver(&parcel).await
    }

    /// The last member returns each chunk.
    #[method(name = "mirror", chunk_len_max = 280 << 10)]
    async fn mirror(
        &self,
        cx: &Context,
        route: View<Parcel>,
        mut incoming: Incoming<Parcel>,
        mut outgoing: Outgoing<View<Parcel>>,
    ) -> Result<(), Status> {
        let mut call = match next(cx, &route) {
            Some(next) => Some(PostClient(cx.client(next)).by_view().mirror(&route).await?),
            None => None,
        };
        while let Some(chunk) = incoming.next().await {
            let mut chunk = chunk?;
            if let Some(call) = &mut call {
                call.by_view().send(&chunk).await?;
                chunk = call.next().await.expect("it is returned")?;
            }
            outgoing.send(&chunk).await?;
        }
        Ok(())
    }

    #[method(name = "keep")]
    async fn keep(&self, parcel: View<Parcel>) -> Result<(), Status> {
        self.arrived.lock().expect("no panic").push(View::detach(&parcel));
        Ok(())
    }

    /// Keeps the parcel as it was received.
    #[method(name = "hoard")]
    async fn hoard(&self, parcel: View<Parcel>) {
        self.arrived.lock().expect("no panic").push(parcel);
    }

    /// Passes the parcel to `stall`, and does not wait.
    #[method(name = "spread")]
    async fn spread(&self, cx: &Context, parcel: View<Parcel>) -> Result<(), Status> {
        let members = cx.node().expect("running").fan_out::<Self>(next(cx, &parcel)).timeout(FAR);
        members.by_view().request::<PostStall>(&parcel).begin()?.detach();
        Ok(())
    }

    /// Queues the parcel for `stall` as a one-way message.
    #[method(name = "queue")]
    async fn queue(&self, cx: &Context, parcel: View<Parcel>) -> Result<(), Status> {
        let next = next(cx, &parcel).expect("this node is a relay");
        let client = cx.node().expect("running").client::<Self>(next);
        client.by_view().request::<PostStall>(&parcel).send_one_way()
    }

    #[method(name = "stall")]
    async fn stall(&self, _held: View<Parcel>) {
        std::future::pending::<()>().await;
    }
}

/// Returns the member after the hop from the caller to this node. No hop is twice in a path.
fn next(cx: &Context, parcel: &View<Parcel>) -> Option<u64> {
    let here = cx.node().expect("running").id().get();
    let path = Vec::from_iter(parcel.path.iter().map(|id| id.to_native()));
    let hop = path.windows(2).position(|hop| hop == [cx.caller().id.get(), here]);
    path.get(hop.map_or(1, |at| at + 2)).copied()
}

impl Post {
    async fn start(world: &World, configure: Configure) -> (Vec<Node>, Self) {
        let (nodes, _) = cluster_with(world, 3, configure).await;
        let post = Self::default();
        nodes.iter().for_each(|node| node.add_service(post.clone()).expect("added"));
        (nodes, post)
    }

    fn take(&self) -> Vec<View<Parcel>> {
        std::mem::take(&mut self.arrived.lock().expect("no panic"))
    }
}

fn tight(builder: Builder<OnRuntime>) -> Builder<OnRuntime> {
    builder.rpc(small_limits())
}

/// Returns a view of `parcel` from bytes that lie `shift` bytes after an aligned address.
fn shifted(parcel: &Parcel, shift: usize) -> View<Parcel> {
    let mut buffer = rkyv::util::AlignedVec::<128>::new();
    buffer.resize(shift, 0);
    buffer.extend_from_slice(&chinwag::body::encode(parcel).expect("encoded"));
    View::new(Bytes::from_owner(buffer).slice(shift..)).expect("valid")
}

async fn drawn_views_arrive_equal(world: World, configure: Configure) {
    let (nodes, post) = Post::start(&world, configure).await;
    let mut client = PostClient(nodes[0].client(2).timeout(FAR).sender());
    let route = Parcel::padded(0, &[2, 3], 0);
    let mut mirror = client.mirror(&route).await.expect("opened");
    let mut rng = Rng::new(world.seed());

    for _ in 0..24 {
        let parcel = Parcel::draw(&mut rng);
        let view = match rng.index(3) {
            0 => shifted(&parcel, rng.index(128)),
            1 => View::detach(&shifted(&parcel, rng.index(128))),
            _ => View::of(&parcel).expect("encoded"),
        };

        let echoed = client.by_view().echo(&view).await.expect("echoed");
        mirror.by_view().send(&view).await.expect("sent");
        let mirrored = mirror.next().await.expect("a chunk").expect("returned");
        client.by_view().deliver(&view).await.expect("accepted");
        client.0.flush().await.expect("begun");
        let has_arrived = async || !post.arrived.lock().expect("no panic").is_empty();
        until(&world, world.now() + FAR, millis(10), "it is forwarded", has_arrived).await;
        let [delivered] = post.take().try_into().expect("one has arrived");

        for arrived in [echoed, mirrored, delivered] {
            assert_eq!(arrived.bytes(), view.bytes());
            assert_eq!(arrived.into_owned().expect("read"), parcel);
        }
    }
}

#[test]
#[ignore = "slow"]
fn drawn_views_arrive_equal_over_two_hops() {
    check(seeds!(quick: 2, whole: 12), |world| drawn_views_arrive_equal(world, |plain| plain));
}

#[test]
#[ignore = "slow"]
fn drawn_views_arrive_equal_over_two_encrypted_hops() {
    check(seeds!(quick: 2, whole: 12), |world| drawn_views_arrive_equal(world, encrypted));
}

/// Paths on which nodes 2 and 3 each relay to the other what the other has sent.
const CROSSING: [[u64; 3]; 2] = [[2, 3, 2], [3, 2, 3]];

/// §5.12.10.
#[test]
#[ignore = "slow"]
fn crossing_relays_of_calls_do_not_deadlock() {
    check(0..2, |world| async move {
        let (nodes, _) = Post::start(&world, tight).await;
        let echo = async |path: &[u64; 3]| {
            let client = PostClient(nodes[0].client(path[0]).timeout(FAR));
            client.echo(&Parcel::padded(0, path, 250 * KIB)).await.map(drop)
        };

        assert_all_ok(join_all(CROSSING.iter().cycle().take(60).map(echo)).await);
    });
}

/// §5.12.10.
#[test]
#[ignore = "slow"]
fn crossing_relays_of_one_way_messages_do_not_deadlock() {
    check(0..2, |world| async move {
        let (nodes, post) = Post::start(&world, tight).await;
        let send = async |path: &[u64; 3]| {
            let client = PostClient(nodes[0].client(path[0]).timeout(FAR));
            for number in 0..40 {
                client.deliver(&Parcel::padded(number, path, 250 * KIB)).await?;
            }
            Ok(())
        };

        assert_all_ok(join_all(CROSSING.iter().map(send)).await);
        world.run_for(secs(120)).await;
        assert_eq!(post.take().len(), 80);
    });
}

/// §5.12.10.
#[test]
fn a_fan_out_to_a_stalled_member_does_not_stall_the_relay() {
    check(0..1, |world| async move {
        let (nodes, _) = Post::start(&world, tight).await;
        let client = PostClient(nodes[0].client(2));

        for number in 0..20 {
            client.spread(&Parcel::padded(number, &[2, 3], 250 * KIB)).await.expect("answered");
        }
    });
}

/// §5.12.10.
#[test]
fn messages_for_a_stalled_member_do_not_stall_the_relay() {
    check(0..1, |world| async move {
        let (nodes, _) = Post::start(&world, tight).await;
        let client = PostClient(nodes[0].client(2));
        let parcel = Parcel::padded(0, &[2, 3], 250 * KIB);

        let status = loop {
            if let Err(status) = client.queue(&parcel).await {
                break status;
            }
        };
        assert!(status.message.contains("too many one-way messages wait for node 3"), "{status}");
    });
}

/// One in twenty is large, so all together are many times the request budget.
fn entry(number: u64) -> Parcel {
    Parcel::padded(number, &[], if number.is_multiple_of(20) { 9 * KIB } else { 0 })
}

#[test]
#[ignore = "slow"]
fn a_cache_of_100_000_detached_views_stalls_no_connection() {
    check(0..1, |world| async move {
        let (nodes, post) = Post::start(&world, tight).await;
        let client = PostClient(nodes[0].client(2));
        let keep = async |number| client.keep(&entry(number)).await.map(drop);

        assert_all_ok(stream::iter(0..100_000).map(keep).buffered(100).collect().await);
        let kept = BTreeSet::from_iter(post.take().iter().map(|parcel| parcel.number.to_native()));
        assert!(kept.into_iter().eq(0..100_000));
    });
}

#[test]
fn a_cache_of_received_views_stalls_no_connection() {
    check(0..1, |world| async move {
        let (nodes, post) = Post::start(&world, tight).await;
        let client = PostClient(nodes[0].client(2));

        for _ in 0..300 {
            client.hoard(&entry(0)).await.expect("kept");
        }
        assert_eq!(post.take().len(), 300);
    });
}
