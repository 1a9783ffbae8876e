//! A test to copy: an upgrade of the program must not change the state.
//!
//! Keep the state machine of your last release in the test, as `v1` here. The test writes commands
//! with it, and restarts all replicas with the new one, which replays those commands.

use chinwag::Node;
use chinwag_openraft::{RedbLog, Replicated, StateMachine};
use chinwag_sim::{World, check};

const VOTERS: [u64; 3] = [1, 2, 3];

/// The last release: an account that pays a fee of 100 for each card.
mod v1 {
    use serde::{Deserialize, Serialize};

    #[derive(Default)]
    pub(super) struct Account(u64);

    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub(super) enum Command {
        Deposit { amount: u64 },
        OrderCard,
    }

    impl super::StateMachine for Account {
        const NAME: &'static str = "account";
        type Command = Command;
        type Output = ();
        type Query = ();
        type Answer = u64;
        type Snapshot = u64;

        fn apply(&mut self, command: Command) {
            self.0 = match command {
                Command::Deposit { amount } => self.0.saturating_add(amount),
                Command::OrderCard => self.0.saturating_sub(100),
            };
        }

        fn query(&self, (): ()) -> u64 {
            self.0
        }

        fn snapshot(&self) -> u64 {
            self.0
        }

        fn restore(&mut self, balance: u64) {
            self.0 = balance;
        }
    }
}

/// The next release, whose new variant carries the fee. `OLD_FEE` is the fee of the old variant.
mod v2 {
    use serde::{Deserialize, Serialize};

    #[derive(Default)]
    pub(super) struct Account<const OLD_FEE: u64>(u64);

    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub(super) enum Command {
        Deposit { amount: u64 },
        OrderCard,
        OrderCardFor { fee: u64 },
    }

    impl<const OLD_FEE: u64> super::StateMachine for Account<OLD_FEE> {
        const NAME: &'static str = "account";
        type Command = Command;
        type Output = ();
        type Query = ();
        type Answer = u64;
        type Snapshot = u64;

        fn apply(&mut self, command: Command) {
            self.0 = match command {
                Command::Deposit { amount } => self.0.saturating_add(amount),
                Command::OrderCard => self.0.saturating_sub(OLD_FEE),
                Command::OrderCardFor { fee } => self.0.saturating_sub(fee),
            };
        }

        fn query(&self, (): ()) -> u64 {
            self.0
        }

        fn snapshot(&self) -> u64 {
            self.0
        }

        fn restore(&mut self, balance: u64) {
            self.0 = balance;
        }
    }
}

/// Restarts the node on `host` with the state machine `S`.
async fn deploy<S: StateMachine + Default>(world: &World, host: u32) -> Replicated<S> {
    let node = world.restart(host).await;
    let log = RedbLog::open_simulated(&world.disk(host), "account").expect("the file opens");
    Replicated::start(&node, VOTERS, log, S::default()).await.expect("the replica starts")
}

/// Writes every kind of command with `v1`, and upgrades all replicas to `New`. Returns the
/// balances before and after the upgrade.
async fn balances_across_upgrade<New>(world: &World) -> (u64, u64)
where
    New: StateMachine<Query = (), Answer = u64> + Default,
{
    world.cluster(VOTERS.len(), |_: &Node| Ok::<(), String>(())).await;
    deploy::<v1::Account>(world, 0).await;
    deploy::<v1::Account>(world, 1).await;
    let old = deploy::<v1::Account>(world, 2).await;

    old.write(v1::Command::Deposit { amount: 1_000 }).await.expect("written");
    old.write(v1::Command::OrderCard).await.expect("written");
    let before = old.read(()).await.expect("read");

    deploy::<New>(world, 0).await;
    deploy::<New>(world, 1).await;
    let new = deploy::<New>(world, 2).await;
    (before, new.read(()).await.expect("read"))
}

#[test]
fn the_next_release_keeps_the_state() {
    check(0..1, |world| async move {
        let (before, after) = balances_across_upgrade::<v2::Account<100>>(&world).await;
        assert_eq!(before, after, "the upgrade has changed what a saved command does");
    });
}

/// The test above would fail for a release that raises the fee of the old variant.
#[test]
#[ignore = "slow"]
fn a_raised_fee_changes_an_acknowledged_balance() {
    check(0..1, |world| async move {
        assert_eq!(balances_across_upgrade::<v2::Account<200>>(&world).await, (900, 800));
    });
}
