//! A command or query with a field that some replicas do not know yet.

use std::marker::PhantomData;

use chinwag::{Code, Node};
use chinwag_openraft::{RedbLog, Replicated, StateMachine};
use chinwag_sim::{World, check, secs};
use chinwag_tests::log::Log;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::founding::nodes;
use crate::group::{FILE, VOTERS, id};

#[derive(Serialize, Deserialize)]
struct Old {
    amount: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StrictOld {
    amount: u64,
}

#[derive(Serialize, Deserialize)]
struct New {
    amount: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bonus: Option<u64>,
}

const fn with_bonus(bonus: Option<u64>) -> New {
    New { amount: 1, bonus }
}

/// Counts its commands. Both they and its queries have the type `T`.
struct Counter<T>(u64, PhantomData<T>);

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> StateMachine for Counter<T> {
    const NAME: &'static str = "counter";
    type Command = T;
    type Output = ();
    type Query = T;
    type Answer = u64;
    type Snapshot = u64;

    fn apply(&mut self, _: T) {
        self.0 += 1;
    }

    fn query(&self, _: T) -> u64 {
        self.0
    }

    fn snapshot(&self) -> u64 {
        self.0
    }

    fn restore(&mut self, count: u64) {
        self.0 = count;
    }
}

fn node(world: &World, host: u32) -> Node {
    world.node(host).expect("it runs")
}

async fn start<T>(world: &World, host: u32, voters: &[u64]) -> Replicated<Counter<T>>
where
    Counter<T>: StateMachine,
{
    let log = RedbLog::open_simulated(&world.disk(host), FILE).expect("it opens");
    let state = Counter(0, PhantomData);
    Replicated::start(&node(world, host), voters.to_vec(), log, state).await.expect("it starts")
}

/// Returns the value of `chinwag_raft_ignored_fields_total` on `host`.
fn ignored(world: &World, host: u32) -> Option<u64> {
    let mut page = String::new();
    node(world, host).stats().to_openmetrics(&mut page);
    page.lines().find_map(|it| it.strip_prefix("chinwag_raft_ignored_fields_total ")?.parse().ok())
}

#[test]
fn an_old_leader_counts_each_ignored_field_that_has_a_value_and_warns_once_a_minute() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        nodes(&world, 2).await;
        start::<Old>(&world, 0, &[1]).await;
        let client = Replicated::<Counter<New>>::client(&node(&world, 1), [1]);

        client.write(with_bonus(None)).await.expect("written");
        client.write(with_bonus(Some(0))).await.expect("written");
        assert_eq!((ignored(&world, 0), log.take("ignores").len()), (Some(0), 0));

        client.write(with_bonus(Some(5))).await.expect("it is not refused");
        client.write(with_bonus(Some(5))).await.expect("it is not refused");
        assert_eq!((ignored(&world, 0), log.take("`bonus` of a command").len()), (Some(2), 1));

        world.run_for(secs(60)).await;
        assert_eq!(client.read(with_bonus(Some(5))).await, Ok(4));
        assert_eq!((ignored(&world, 0), log.take("`bonus` of a query").len()), (Some(3), 1));
    });
}

#[test]
#[ignore = "slow"]
fn an_old_follower_reports_the_field_that_it_ignores() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        nodes(&world, 3).await;
        let new = start::<New>(&world, 0, &VOTERS).await;
        start::<New>(&world, 1, &VOTERS).await;
        start::<Old>(&world, 2, &VOTERS).await;
        assert_ne!(new.report().await.expect("it has a leader").leader, id(2));

        new.write(with_bonus(Some(5))).await.expect("written");
        world.run_for(secs(1)).await;
        assert_eq!([0, 1, 2].map(|host| ignored(&world, host)), [Some(0), Some(0), Some(1)]);
        assert_eq!(log.of(id(2), "`bonus` of a command").len(), 1);
    });
}

#[test]
#[ignore = "slow"]
fn a_strict_old_leader_refuses_a_new_field_unless_it_is_skipped() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        start::<StrictOld>(&world, 0, &[1]).await;
        let client = Replicated::<Counter<New>>::client(&node(&world, 1), [1]);

        client.write(with_bonus(None)).await.expect("the field is skipped");
        let refusal = client.write(with_bonus(Some(5))).await.expect_err("it is too early");
        assert_eq!((refusal.code, refusal.may_have_run()), (Code::SchemaMismatch, false));
        assert!(refusal.message.contains("bonus"), "{refusal}");
        assert_eq!(client.read(with_bonus(None)).await, Ok(1));
    });
}

#[test]
#[ignore = "slow"]
fn strict_old_followers_hold_a_new_field_up_until_they_are_upgraded() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        let new = start::<New>(&world, 0, &VOTERS).await;
        start::<StrictOld>(&world, 1, &VOTERS).await;
        start::<StrictOld>(&world, 2, &VOTERS).await;
        assert_eq!(new.report().await.expect("it has a leader").leader, id(0));

        new.write(with_bonus(Some(5))).await.expect_err("no majority takes it");

        for host in [1, 2] {
            world.restart(host).await;
            start::<New>(&world, host, &VOTERS).await;
        }
        new.write(with_bonus(Some(5))).await.expect("all are upgraded");
    });
}
