//! A cluster grows under calls: its workers start after an early call, or new members join whose
//! methods need their set-up.

use std::pin::pin;

use chinwag::Incoming;
use chinwag::protocol::rng::Rng;
use futures_util::future::{Either, pending, select};

use super::late_servers::{Style, burst, call_early, start};
use super::*;

struct Shop;

#[service(name = "shop", needs = ["shelves", "set-up"])]
impl Shop {
    #[method(name = "price")]
    async fn price(&self, cx: &Context) -> u64 {
        cx.runtime().id().get()
    }

    #[method(name = "stock")]
    async fn stock(&self, cx: &Context, mut items: Incoming<u8>) -> Result<u64, Status> {
        while items.next().await.transpose()?.is_some() {}
        Ok(cx.runtime().id().get())
    }
}

#[derive(Clone, Copy, Debug)]
enum Work {
    Call,
    CallByKey,
    Upload,
    UploadByKey,
}

impl Work {
    const ALL: [Self; 4] = [Self::Call, Self::CallByKey, Self::Upload, Self::UploadByKey];

    /// Returns the member that has answered.
    async fn run(self, client: &Balanced<Shop>, key: u64) -> Result<NodeId, Status> {
        let shop = ShopClient(match self {
            Self::Call | Self::Upload => client.clone(),
            Self::CallByKey | Self::UploadByKey => client.by_key(key.to_le_bytes()),
        });
        match self {
            Self::Call | Self::CallByKey => Ok(shop.price().await?.to_native().into()),
            Self::Upload | Self::UploadByKey => {
                let mut upload = shop.stock().await?;
                upload.send(&1).await?;
                Ok(upload.reply().await?.body.to_native().into())
            }
        }
    }
}

/// Runs `node` for ever, with a set-up that adds the shop and then takes `time`.
async fn run(world: &World, node: &Node, time: Duration) {
    let set_up = async {
        let shelves = node.condition("shelves");
        node.add_service(Shop)?;
        world.run_for(time).await;
        shelves.set_ready();
        Ok(())
    };
    node.run(set_up, pending::<()>()).await.expect("it runs");
}

/// Adds `added` members to three, under 400 calls. No call may fail, and each key must reach its
/// owner as soon as the set-ups have ended.
async fn scale_out(world: &World, work: Work, added: u32, set_up: Duration) {
    world.spare_hosts(added as usize);
    let nodes = bare(world, 3).await;
    let old = join_all(nodes.iter().map(|node| run(world, node, Duration::ZERO)));
    let new = join_all((3..3 + added).map(async |host| {
        world.run_for(millis(500)).await;
        run(world, &world.start(host).await, set_up).await;
    }));

    let calls = async {
        world.run_for(millis(1)).await;
        let client = nodes[0].balanced();
        let load = paced(world, 400, async |key| work.run(&client, key).await);
        assert_all_ok(join(load, world.run_for(set_up + secs(1))).await.0);

        assert_eq!(nodes[0].members().live(), 3 + added as usize);
        for key in 0..20u64 {
            let owner = nodes[0].owners(key.to_le_bytes(), 1).expect("one")[0];
            assert_eq!(Work::CallByKey.run(&client, key).await, Ok(owner));
            assert_eq!(Work::UploadByKey.run(&client, key).await, Ok(owner));
        }
    };
    let running = pin!(join(old, new));
    assert!(matches!(select(pin!(calls), running).await, Either::Left(_)), "the nodes have ended");
}

#[test]
#[ignore = "slow"]
fn no_call_fails_while_three_members_get_six_more_whose_set_ups_take_ten_seconds() {
    for work in [Work::CallByKey, Work::Upload] {
        check(0..1, move |world| async move { scale_out(&world, work, 6, secs(10)).await });
    }
}

#[test]
#[ignore = "slow"]
fn no_call_fails_in_a_drawn_scale_out() {
    check(seeds!(quick: 2, whole: 8), |world| async move {
        let mut rng = Rng::new(world.seed());
        let work = Work::ALL[rng.index(Work::ALL.len())];
        let added = 1 + rng.below(9);
        let set_up = millis(rng.below_u64(10_000));
        scale_out(&world, work, added, set_up).await;
    });
}

#[test]
#[ignore = "slow"]
fn no_job_fails_in_a_drawn_burst_after_an_early_call() {
    check(seeds!(quick: 2, whole: 8), |world| async move {
        let mut rng = Rng::new(world.seed());
        let workers = 2 + rng.below(9);
        let bystanders = rng.below(4);
        let round_trip = millis(1 + rng.below_u64(100));
        let (caller, members) = start(&world, workers + bystanders, round_trip).await;
        call_early(&caller, &members[..workers as usize]).await;

        world.run_for(secs(5 + rng.below_u64(70))).await;
        let style = Style::ALL[rng.index(Style::ALL.len())];
        assert_eq!(burst(&caller, style, 20 * workers as usize).await.first(), None);
    });
}

#[test]
fn the_refusals_of_an_outage_use_attempts() {
    struct Bank;

    #[service(name = "bank", needs = ["set-up of the vault"])]
    impl Bank {
        #[method(name = "pay")]
        async fn pay(&self) {}
    }

    check(0..1, |world| async move {
        let nodes = bare(&world, 6).await;
        for node in &nodes {
            let vault = node.condition("set-up of the vault");
            vault.set_ready();
            vault.set_waiting("it is starting");
            node.add_service(Bank).expect("added");
        }
        world.run_for(secs(5)).await;

        let status = BankClient(nodes[0].balanced()).pay().await.expect_err("all refuse");
        assert_eq!((status.code, nodes[0].stats().retries), (Code::Unavailable, 2));
    });
}

/// Callers know the refusal by its text.
#[test]
fn the_refusal_of_a_set_up_keeps_its_text() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let call = async {
            let status = ShopClient(nodes[0].client(2)).price().await.expect_err("refused");
            assert_eq!(status.message, "the node is not ready: set-up is waiting: it is starting");
        };
        let running = pin!(run(&world, &nodes[1], FAR));
        assert!(matches!(select(pin!(call), running).await, Either::Left(_)));
    });
}
