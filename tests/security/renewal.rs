//! A subscription goes on while keys, certificates and revocation lists are renewed, and ends with
//! the reason when its own credential is no longer trusted (`docs/protocol.md` §5.9.3, §5.13.5).

use chinwag::client::StreamCall;
use chinwag::{Node, Outgoing, Raw, Status, View, message, service};
use chinwag_sim::{World, check, secs};
use chinwag_tests::authority::{Authority, FOR_EVER, reload};
use chinwag_tests::echo::Echo;
use chinwag_tests::keys::{rotate, secret};

use crate::encrypted::all_call_all;

#[message(name = "subscribe", outgoing = Raw)]
struct Subscribe;

/// Sends a chunk a second.
#[derive(Clone)]
struct Ticker(World);

#[service(name = "ticker")]
impl Ticker {
    async fn subscribe(
        &self,
        _: View<Subscribe>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<(), Status> {
        loop {
            outgoing.send(&Raw("tick".into())).await?;
            self.0.run_for(secs(1)).await;
        }
    }
}

/// Subscribes the first node to the second.
async fn subscribe(world: &World, nodes: &[Node]) -> StreamCall<Subscribe> {
    nodes[1].add_service(Ticker(world.clone())).expect("added");
    let client = nodes[0].client::<Ticker>(nodes[1].id()).without_timeout();
    let mut stream = client.open(&Subscribe).await.expect("opened");
    ticks(&mut stream, 1).await.expect("it runs");
    stream
}

async fn ticks(stream: &mut StreamCall<Subscribe>, count: usize) -> Result<(), Status> {
    for _ in 0..count {
        stream.next().await.expect("it has no end")?;
    }
    Ok(())
}

async fn assert_ends(stream: &mut StreamCall<Subscribe>, why: &str) {
    let status = ticks(stream, 100).await.expect_err("it is cut");
    assert!(status.to_string().contains(why), "{status}");
}

/// §5.13.5.
#[test]
#[ignore = "slow"]
fn a_subscription_goes_on_until_its_key_is_removed() {
    for remover in 0..2 {
        check(0..1, |world| async move {
            let nodes = crate::encrypted::cluster(&world, 2).await;
            let mut stream = subscribe(&world, &nodes).await;
            let keys: Vec<_> = nodes.iter().filter_map(Node::security).collect();
            let old = keys[0].key_in_use();
            rotate(&nodes, 1);
            ticks(&mut stream, 100).await.expect("the old key is still accepted");
            all_call_all(&nodes).await;
            keys[remover].remove(old).expect("nobody uses it");
            assert_ends(&mut stream, "the key of the connection was removed").await;
            all_call_all(&nodes).await;
        });
    }
}

/// §5.13.5.
#[test]
#[ignore = "slow"]
fn a_subscription_that_is_reopened_at_the_notice_outlasts_its_key() {
    for first in 0..2 {
        check(0..1, |world| async move {
            let nodes = crate::encrypted::cluster(&world, 2).await;
            let mut stream = subscribe(&world, &nodes).await;
            let notice = nodes[0].runtime().spawn(stream.replaced());
            let keys: Vec<_> = nodes.iter().filter_map(Node::security).collect();
            let old = keys[0].key_in_use();
            let new: Vec<_> = keys.iter().map(|it| it.install(&secret(1)).expect("room")).collect();
            ticks(&mut stream, 100).await.expect("it runs");
            let early = nodes[0].runtime().timeout(secs(1), stream.replaced()).await;
            assert!(early.is_err(), "nothing has replaced the connection");
            keys[first].use_key(new[0]).expect("installed");
            nodes[0].runtime().timeout(secs(1), notice).await.expect("in time").expect("ran");
            keys[1 - first].use_key(new[0]).expect("installed");
            world.run_for(secs(5)).await;
            let client = nodes[0].client::<Ticker>(nodes[1].id()).without_timeout();
            stream = client.open(&Subscribe).await.expect("opened");
            keys.iter().for_each(|it| it.remove(old).expect("nobody uses it"));
            ticks(&mut stream, 100).await.expect("its connection has the new key");
        });
    }
}

/// §5.14.4.
#[test]
#[ignore = "slow"]
fn a_subscription_goes_on_until_its_certificate_is_revoked() {
    for revoked in 1..=2 {
        check(0..1, |world| async move {
            let authority = Authority::new("demo", 1..=2);
            let nodes = authority.cluster(&world, 2, |node| node.add_service(Echo)).await;
            let mut stream = subscribe(&world, &nodes).await;
            let dialed = || nodes.iter().map(|node| node.stats().dialed).sum::<u64>();
            let before = dialed();
            authority.revoke(&[77]);
            reload(&nodes);
            ticks(&mut stream, 40).await.expect("another certificate is revoked");
            all_call_all(&nodes).await;
            assert_eq!(dialed(), before, "a new list replaces no connection");
            (1..=2).for_each(|id| authority.issue(id, 10 + id, FOR_EVER));
            reload(&nodes);
            ticks(&mut stream, 100).await.expect("the old certificates are still good");
            authority.revoke(&[revoked]);
            reload(&nodes);
            assert_ends(&mut stream, "the certificate of the connection is revoked").await;
            all_call_all(&nodes).await;
        });
    }
}

/// §5.14.8.
#[test]
#[ignore = "slow"]
fn a_subscription_goes_on_until_its_certificate_expires() {
    for expiring in 1..=2 {
        check(0..1, |world| async move {
            let authority = Authority::new("demo", 1..=2);
            authority.issue(expiring, expiring, secs(120));
            let nodes = authority.cluster(&world, 2, |node| node.add_service(Echo)).await;
            let mut stream = subscribe(&world, &nodes).await;
            authority.issue(expiring, 10, FOR_EVER);
            reload(&nodes);
            ticks(&mut stream, 100).await.expect("the old certificate is still good");
            assert_ends(&mut stream, "the certificate of the connection has expired").await;
            all_call_all(&nodes).await;
        });
    }
}
