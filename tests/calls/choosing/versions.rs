//! Balanced calls while members run different versions of a service (`docs/protocol.md` §5.5.10).

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use chinwag::Incoming;
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag_tests::cases::{case, check_cases, in_turn};
use chinwag_tests::life::lock;

use super::*;

/// The first version of a set of numbers. Each member holds the numbers that it was sent.
#[derive(Default)]
struct Old(Mutex<BTreeSet<u64>>);

#[service(name = "set")]
impl Old {
    #[method(name = "put")]
    async fn put(&self, number: u64) {
        lock(&self.0).insert(number);
    }

    #[method(name = "has")]
    async fn has(&self, number: u64) -> bool {
        lock(&self.0).contains(&number)
    }
}

/// A version that adds two methods.
#[derive(Default)]
struct New(Old);

#[service(name = "set", needs = ["cache"])]
impl New {
    #[method(name = "put")]
    async fn put(&self, number: u64) {
        self.0.put(number).await;
    }

    #[method(name = "put/2")]
    async fn put_again(&self, number: u64) {
        self.0.put(number).await;
    }

    #[method(name = "import")]
    async fn import(&self, mut numbers: Incoming<u64>) -> Result<(), Status> {
        while let Some(number) = numbers.next().await {
            self.0.put(number?.to_native()).await;
        }
        Ok(())
    }

    #[method(name = "has")]
    async fn has(&self, number: u64) -> bool {
        self.0.has(number).await
    }
}

/// A version that has changed the type of a method.
#[derive(Default)]
struct Changed(Old);

#[service(name = "set")]
impl Changed {
    #[method(name = "put")]
    async fn put(&self, number: String) {
        self.0.put(number.parse().expect("a number")).await;
    }

    #[method(name = "has")]
    async fn has(&self, number: u64) -> bool {
        self.0.has(number).await
    }
}

/// The program of one member.
#[derive(Clone, Copy, Debug)]
enum Runs {
    Nothing,
    Old,
    New,
    /// [`New`], whose condition is never met.
    Starting,
    Changed,
}

/// Starts the members, and returns a further node that has no service.
async fn start(world: &World, members: &[Runs]) -> Node {
    let mut nodes = bare(world, members.len() + 1).await;
    for (node, runs) in nodes.iter().zip(members) {
        let cache = node.condition("cache");
        if !matches!(runs, Runs::Starting) {
            cache.set_ready();
        }

        match runs {
            Runs::Nothing => {}
            Runs::Old => node.add_service(Old::default()).expect("added"),
            Runs::New | Runs::Starting => node.add_service(New::default()).expect("added"),
            Runs::Changed => node.add_service(Changed::default()).expect("added"),
        }
    }
    nodes.pop().expect("there is one")
}

/// The new method with which a number is written.
#[derive(Clone, Copy, Debug)]
enum Write {
    Call,
    Upload,
}

impl Write {
    async fn run(self, client: &Balanced<New>, number: u64) -> Result<(), Status> {
        let set = NewClient(client.clone());
        match self {
            Self::Call => set.put_again(number).await.map(drop),
            Self::Upload => {
                let mut upload = set.import().await?;
                upload.send(&number).await?;
                upload.reply().await.map(drop)
            }
        }
    }

    /// Falls back to the old method, as `docs/messages.md` shows.
    async fn or_fall_back(self, client: &Balanced<New>, number: u64) -> Result<(), Status> {
        match self.run(client, number).await {
            Err(status) if status.code == Code::UnknownMethod && !status.may_have_run() => {
                NewClient(client.clone()).put(number).await.map(drop)
            }
            result => result,
        }
    }
}

fn owner_of<S: chinwag::Service>(caller: &Node, number: u64) -> Balanced<S> {
    caller.balanced().by_key(number.to_be_bytes())
}

/// Returns how many of `numbers` their owners do not have.
async fn count_lost(caller: &Node, numbers: impl IntoIterator<Item = u64>) -> usize {
    let mut lost = 0;
    for number in numbers {
        let is_found = OldClient(owner_of(caller, number)).has(number).await.expect("answered");
        lost += usize::from(!*is_found);
    }
    lost
}

#[test]
#[ignore = "slow"]
fn a_write_by_key_with_a_new_method_is_found_by_an_old_one() {
    check_cases(0..2, &in_turn("write", [Write::Call, Write::Upload]), |world, write| async move {
        let caller = start(&world, &[Runs::Old, Runs::Old, Runs::New]).await;
        // Calls without a key leave records of the old members.
        assert_all_ok(paced(&world, 4, async |_| write.run(&caller.balanced(), 999).await).await);

        for number in 0..300 {
            write.or_fall_back(&owner_of(&caller, number), number).await.expect("written");
        }
        assert_eq!(count_lost(&caller, 0..300).await, 0, "of 300");
    });
}

#[test]
fn an_owner_without_the_method_or_with_other_types_refuses_and_keeps_its_keys() {
    let cases = [
        case("a new method", [0], (Runs::New, Code::UnknownMethod)),
        case("a changed type", [1], (Runs::Changed, Code::SchemaMismatch)),
    ];
    check_cases(0..2, &cases, |world, (runs, code)| async move {
        let caller = start(&world, &[Runs::Old, Runs::Old, runs]).await;
        let put = async |number: u64| match runs {
            Runs::New => Write::Call.run(&owner_of(&caller, number), number).await,
            _ => ChangedClient(owner_of(&caller, number)).put(number.to_string()).await.map(drop),
        };

        let mut confirmed = Vec::new();
        for number in 0..300 {
            match put(number).await {
                Ok(()) => confirmed.push(number),
                Err(status) => assert_eq!((status.code, status.may_have_run()), (code, false)),
            }
        }
        assert!(confirmed.len() > 50, "the third member owns a third");
        assert_eq!(count_lost(&caller, confirmed).await, 0, "of 300");
    });
}

/// Lets so many calls pass, and refuses all further ones.
struct Quota(AtomicU32);

impl Interceptor for Quota {
    fn before(&self, _: &mut CallInfo) -> Result<(), Status> {
        let taken = self.0.try_update(Relaxed, Relaxed, |left| left.checked_sub(1));
        taken.map(drop).map_err(|_| Status::new(Code::AppError, "the quota is used up"))
    }
}

async fn with_quotas(world: &World, quota: u32) -> Vec<Node> {
    let (nodes, _) = cluster(world, 5).await;
    for node in &nodes {
        node.add_interceptor(Role::Inbound, Quota(quota.into()));
    }
    nodes
}

#[test]
fn a_call_that_the_interceptor_of_its_owner_refuses_goes_to_no_other_member() {
    check(0..1, |world| async move {
        let nodes = with_quotas(&world, 10).await;
        let client = nodes[0].balanced().by_key("tenant");
        let results = paced(&world, 50, async |_| server(&client).await).await;
        assert_eq!(results.iter().flatten().count(), 10);
    });
}

#[test]
fn a_call_without_a_key_that_every_interceptor_refuses_makes_three_requests() {
    check(0..1, |world| async move {
        let nodes = with_quotas(&world, 0).await;
        let client = nodes[0].balanced();
        paced(&world, 200, async |_| server(&client).await.expect_err("refused")).await;
        assert_eq!(nodes[0].stats().retries, 2 * 200);
    });
}

#[test]
fn calls_without_a_key_find_the_members_with_their_types() {
    check(0..1, |world| async move {
        let caller = start(&world, &[Runs::Old, Runs::Changed, Runs::Old, Runs::Changed]).await;
        let set = ChangedClient(caller.balanced());
        assert_all_ok(paced(&world, 300, async |number| set.put(number.to_string()).await).await);
    });
}

#[test]
#[ignore = "slow"]
fn the_fallback_works_beside_members_without_the_service_and_starting_ones() {
    for write in [Write::Call, Write::Upload] {
        let cases = in_turn("others", [Runs::Nothing, Runs::Starting]);
        check_cases(0..2, &cases, move |world, others| async move {
            let caller = start(&world, &[Runs::Old, others, Runs::Old, others]).await;
            let client = caller.balanced();
            let plain = async |number| write.or_fall_back(&client, number).await;
            assert_all_ok(paced(&world, 50, plain).await);

            let keyed = async |number| write.or_fall_back(&owner_of(&caller, number), number).await;
            assert_all_ok(paced(&world, 50, keyed).await);
            assert_eq!(count_lost(&caller, 0..50).await, 0);
        });
    }
}
