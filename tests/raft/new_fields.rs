//! A command or query with a field that some replicas do not know yet.

use std::hash::{BuildHasherDefault, DefaultHasher};
use std::marker::PhantomData;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use chinwag::server::{CallInfo, Role};
use chinwag::{Code, Node, Status};
use chinwag_openraft::{RedbLog, Replicated, StateMachine};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::log::Log;
use chinwag_tests::reports::assert_says;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

use crate::founding::nodes;
use crate::group::{FILE, Refuse, VOTERS, id};

/// A set whose order is the same in each run of a seed.
#[expect(clippy::disallowed_types, reason = "it has a fixed hasher")]
type HashSet<T> = std::collections::HashSet<T, BuildHasherDefault<DefaultHasher>>;

/// A command, and its effect on a balance.
trait Deposit: Serialize + DeserializeOwned + Send + Sync + 'static {
    fn value(&self) -> u64;
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Old {
    amount: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StrictOld {
    amount: u64,
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct New {
    amount: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bonus: Option<u64>,
}

/// A version whose new field travels also with its default.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct WithTip {
    amount: u64,
    #[serde(default)]
    tip: u64,
}

/// The version between [`WithTip`] and its successor without the field.
#[derive(Serialize, Deserialize)]
struct WithUnsentTip {
    amount: u64,
    #[serde(default, skip_serializing, rename = "tip")]
    _tip: u64,
}

/// A batch that has another order each time that it is encoded.
#[derive(Deserialize)]
#[serde(from = "Vec<WithTip>")]
struct Shuffled(Vec<WithTip>, AtomicUsize);

impl From<Vec<WithTip>> for Shuffled {
    fn from(batch: Vec<WithTip>) -> Self {
        Self(batch, AtomicUsize::new(0))
    }
}

impl Serialize for Shuffled {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let skipped = self.1.fetch_add(1, SeqCst);
        to.collect_seq(self.0.iter().cycle().skip(skipped).take(self.0.len()))
    }
}

type Tags = HashSet<u8>;

/// With a random hasher, each set has an order of its own. Here the capacity has that effect, so
/// that runs repeat.
fn usual_tags() -> Tags {
    let mut tags = Tags::with_capacity_and_hasher(1_000, BuildHasherDefault::default());
    tags.extend(0..20);
    tags
}

fn are_usual(tags: &Tags) -> bool {
    *tags == usual_tags()
}

#[derive(Serialize, Deserialize)]
struct WithTags {
    amount: u64,
    #[serde(default = "usual_tags")]
    tags: Tags,
}

#[derive(Serialize, Deserialize)]
struct WithSkippedTags {
    amount: u64,
    #[serde(default = "usual_tags", skip_serializing_if = "are_usual")]
    tags: Tags,
}

macro_rules! deposits {
    ($($type:ty: $value:expr;)*) => {$(
        impl Deposit for $type {
            fn value(&self) -> u64 {
                let value: fn(&Self) -> u64 = $value;
                value(self)
            }
        }
    )*};
}

deposits! {
    Old: |it| it.amount;
    StrictOld: |it| it.amount;
    New: |it| it.amount + it.bonus.unwrap_or(0);
    WithTip: |it| it.amount + it.tip;
    WithUnsentTip: |it| it.amount;
    WithTags: |it| it.amount;
    WithSkippedTags: |it| it.amount;
    HashSet<Old>: |it| it.iter().map(Deposit::value).sum();
    HashSet<WithTip>: |it| it.iter().map(Deposit::value).sum();
    Shuffled: |it| it.0.iter().map(Deposit::value).sum();
}

const fn with_bonus(bonus: Option<u64>) -> New {
    New { amount: 1, bonus }
}

const fn with_tip(tip: u64) -> WithTip {
    WithTip { amount: 1, tip }
}

/// A balance. Both its commands and its queries have the type `T`.
struct Counter<T>(u64, PhantomData<T>);

impl<T: Deposit> StateMachine for Counter<T> {
    const NAME: &'static str = "counter";
    type Command = T;
    type Output = ();
    type Query = T;
    type Answer = u64;
    type Snapshot = u64;

    fn apply(&mut self, deposit: T) {
        self.0 += deposit.value();
    }

    fn query(&self, _: T) -> u64 {
        self.0
    }

    fn snapshot(&self) -> u64 {
        self.0
    }

    fn restore(&mut self, balance: u64) {
        self.0 = balance;
    }
}

fn node(world: &World, host: u32) -> Node {
    world.node(host).expect("it runs")
}

async fn start<T: Deposit>(world: &World, host: u32, voters: &[u64]) -> Replicated<Counter<T>> {
    let log = RedbLog::open_simulated(&world.disk(host), FILE).expect("it opens");
    let state = Counter(0, PhantomData);
    Replicated::start(&node(world, host), voters.to_vec(), log, state).await.expect("it starts")
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Status>, field: &str) {
    let refusal = result.expect_err("the field is unknown");
    assert!(refusal.message.contains(&format!("`{field}`")), "{refusal}");
    assert!(!refusal.may_have_run(), "{refusal}");
}

#[test]
fn an_old_leader_refuses_a_new_field_unless_it_is_harmless() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        start::<Old>(&world, 0, &[1]).await;

        let client = Replicated::<Counter<New>>::client(&node(&world, 1), [1]);
        client.write(with_bonus(None)).await.expect("written");
        assert_refused(client.write(with_bonus(Some(45))).await, "bonus");
        assert_refused(client.write(with_bonus(Some(0))).await, "bonus");
        assert_refused(client.read(with_bonus(Some(45))).await, "bonus");

        let client = Replicated::<Counter<WithTip>>::client(&node(&world, 1), [1]);
        client.write(with_tip(0)).await.expect("it has its default");
        assert_refused(client.write(with_tip(1)).await, "tip");
        assert_eq!(client.read(with_tip(0)).await, Ok(2));
    });
}

#[test]
fn the_order_of_a_set_makes_no_field_harmful() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        start::<HashSet<Old>>(&world, 0, &[1]).await;
        let batch = |last| (1..=40).map(move |amount| WithTip { amount, tip: amount / 40 * last });

        let client = Replicated::<Counter<HashSet<WithTip>>>::client(&node(&world, 1), [1]);
        client.write(batch(0).collect()).await.expect("all have their defaults");
        assert_refused(client.write(batch(1).collect()).await, "tip");

        let client = Replicated::<Counter<Shuffled>>::client(&node(&world, 1), [1]);
        client.write(Vec::from_iter(batch(0)).into()).await.expect("all have their defaults");
        assert_refused(client.write(Vec::from_iter(batch(1)).into()).await, "tip");
        assert_eq!(client.read(Vec::new().into()).await, Ok(2 * 820));
    });
}

#[test]
#[ignore = "slow"]
fn old_followers_take_harmless_fields_and_stop_at_others_until_they_are_upgraded() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        nodes(&world, 3).await;
        let new = start::<WithTip>(&world, 0, &VOTERS).await;
        start::<Old>(&world, 1, &VOTERS).await;
        let old = start::<Old>(&world, 2, &VOTERS).await;
        assert_eq!(new.report().await.expect("it has a leader").leader, id(0));

        let writes = (0..50).map(|_| new.write(with_tip(0)));
        futures_util::future::try_join_all(writes).await.expect("they have their defaults");
        assert_eq!(log.take("`tip`"), [""; 0]);

        new.timeout(secs(3)).write(with_tip(45)).await.expect_err("no majority takes it");
        assert_eq!(old.read_stale(Old { amount: 0 }).await, Ok(50));
        assert_eq!(log.of(id(2), "stops at a command with the unknown field `tip`").len(), 1);

        for host in [1, 2] {
            world.restart(host).await;
            start::<WithTip>(&world, host, &VOTERS).await;
        }
        new.write(with_tip(45)).await.expect("all are upgraded");
    });
}

/// The second version has removed the field, and so takes it as harmless.
#[test]
#[ignore = "slow"]
fn a_removed_field_stays_in_the_log_for_a_rollback() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        let first = start::<WithTip>(&world, 0, &[1]).await;
        first.write(with_tip(45)).await.expect("written");

        world.restart(0).await;
        let second = start::<Old>(&world, 0, &[1]).await;
        start::<Old>(&world, 1, &[1]).await;
        second.set_voters([1, 2]).await.expect("the follower takes the entry");
        second.write(Old { amount: 1 }).await.expect("written");

        world.restart(1).await;
        let rolled_back = start::<WithTip>(&world, 1, &[1]).await;
        world.run_for(secs(3)).await;
        assert_eq!(rolled_back.read_stale(with_tip(0)).await, Ok(47));
    });
}

#[test]
#[ignore = "slow"]
fn a_field_is_removed_in_two_rollouts() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        let first = start::<WithTip>(&world, 0, &[1]).await;
        start::<WithUnsentTip>(&world, 1, &[1]).await;
        first.set_voters([1, 2]).await.expect("changed");
        first.write(with_tip(45)).await.expect("the follower still knows the field");

        world.restart(0).await;
        let second = start::<WithUnsentTip>(&world, 0, &[1]).await;
        world.restart(1).await;
        start::<Old>(&world, 1, &[1]).await;
        second.write(WithUnsentTip { amount: 1, _tip: 45 }).await.expect("the field is not sent");
    });
}

#[test]
#[ignore = "slow"]
fn a_follower_that_is_rolled_back_goes_on_behind_a_new_field_in_its_own_log() {
    check(0..2, |world| async move {
        nodes(&world, 2).await;
        let new = start::<WithTip>(&world, 0, &[1]).await;
        start::<WithTip>(&world, 1, &[1]).await;
        new.set_voters([1, 2]).await.expect("changed");
        new.write(with_tip(45)).await.expect("written");
        world.run_for(millis(world.choose(20).into())).await;

        world.restart(1).await;
        start::<Old>(&world, 1, &[1]).await;
        world.restart(0).await;
        let new = start::<WithTip>(&world, 0, &[1]).await;
        new.write(with_tip(0)).await.expect("both take it");
    });
}

/// Release 0.2.0 refuses even a default unless the sender offers to check the fields.
#[test]
fn handles_and_leaders_offer_to_check_fields() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        let makes_no_offer = |call: &CallInfo| {
            let has_fields = matches!(call.method(), "write" | "read" | "append verbatim");
            has_fields && call.headers().get("raft harmless").is_none()
        };
        for host in [0, 1] {
            node(&world, host).add_interceptor(Role::Inbound, Refuse(makes_no_offer));
            start::<Old>(&world, host, &[1, 2]).await;
        }

        let client = Replicated::<Counter<Old>>::client(&node(&world, 2), [1, 2]);
        client.write(Old { amount: 1 }).await.expect("written");
        assert_eq!(client.read(Old { amount: 0 }).await, Ok(1));
    });
}

/// Only the leader is upgraded. Its default has another order than the one in the command, and
/// might as well be another list.
#[test]
#[ignore = "slow"]
fn a_default_without_a_fixed_order_is_refused_with_the_remedy() {
    const REMEDY: [&str; 3] = ["`tags`", "skip_serializing_if", "HashSet"];

    check(0..1, |world| async move {
        let log = Log::warnings();
        nodes(&world, 3).await;
        let new = start::<WithTags>(&world, 0, &VOTERS).await;
        start::<Old>(&world, 1, &VOTERS).await;
        start::<Old>(&world, 2, &VOTERS).await;
        assert_eq!(new.report().await.expect("it has a leader").leader, id(0));

        let hasty = new.timeout(secs(1));
        let write = || hasty.write(WithTags { amount: 1, tags: usual_tags() });
        for written in futures_util::future::join_all((0..20).map(|_| write())).await {
            let refusal = written.expect_err("no majority takes it");
            assert_says(&refusal.message, &REMEDY);
            assert!(refusal.may_have_run(), "{refusal}");
        }

        let behind_them = write().await.expect_err("it gets no turn");
        assert_says(&behind_them.message, &REMEDY);
        assert!(!behind_them.may_have_run(), "{behind_them}");
        assert_says(&log.of(id(2), "stops at a command")[0], &REMEDY);
    });
}

#[test]
#[ignore = "slow"]
fn a_default_without_a_fixed_order_can_be_skipped() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        let new = start::<WithSkippedTags>(&world, 0, &VOTERS).await;
        start::<Old>(&world, 1, &VOTERS).await;
        start::<Old>(&world, 2, &VOTERS).await;
        assert_eq!(new.report().await.expect("it has a leader").leader, id(0));

        for _ in 0..20 {
            new.write(WithSkippedTags { amount: 1, tags: usual_tags() }).await.expect("written");
        }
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
