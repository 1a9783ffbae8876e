//! Replicas that join, return or depart beside a *sick* voter: one that is a live member, but whose
//! disk hangs or has failed, or whose link to them is cut (PROTOCOL.md §6.8.5).

use std::cell::{Cell, RefCell};
use std::time::Duration;

use chinwag::Consistency::{All, LocalQuorum, Quorum};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{Bytes, ReplicaState, Storage};
use chinwag_tests::wait::holds_by;
use futures_lite::future::zip;
use futures_util::future::join_all;

use crate::departures::narrow;
use crate::deployment::{Deployment, End, Shape, id_of};
use crate::switched::DiskState;

/// The host of the sick voter.
const SICK: u32 = 1;

/// The time after which a cut link works again.
const CUT_TIME: Duration = secs(70);

#[derive(Clone, Copy, Debug)]
enum Sickness {
    Disk(DiskState),
    CutLink,
}

/// Runs `story` with each sickness, on a deployment that has some documents.
fn with_each_sickness(shape: Shape, story: impl AsyncFn(&Deployment, Sickness) + Sync) {
    let story = &story;
    for sickness in DiskState::SICK.map(Sickness::Disk).into_iter().chain([Sickness::CutLink]) {
        println!("{sickness:?}");
        check(0..1, |world| async move { story(&start(&world, shape).await, sickness).await });
    }
}

async fn start(world: &World, shape: Shape) -> Deployment {
    let shape = Shape { configure: |it| it.replicas_at_least(3), ..shape };
    let deployment = Deployment::start(world, shape).await;
    deployment.forbid_founding();
    let documents = (0..100_u64).map(|key| (key, vec![7; 1_000]));
    deployment.keyspace(0).put_many(documents, All).await.expect("all are there");
    deployment
}

/// Returns the shapes in which the host 3 joins a site of one voter, or of two. [`SICK`] is among
/// them.
fn small_sites() -> [Shape; 2] {
    let of_one = |host| ["west", "east", "west", "east"][host as usize];
    let of_two = |host| ["east", "east", "west", "east"][host as usize];
    [Shape { site: of_one, ..Shape::new(3, 4) }, Shape { site: of_two, ..Shape::new(3, 4) }]
}

impl Deployment {
    /// Makes [`SICK`] sick, at least for the hosts `towards`.
    fn sicken(&self, sickness: Sickness, towards: &[u32]) {
        match sickness {
            Sickness::Disk(state) => self.disks.set_state(id_of(SICK), state),
            Sickness::CutLink => {
                self.world.now_goes_wrong().lasting(CUT_TIME).partition([SICK], towards.to_vec());
            }
        }
    }

    fn repair_disk(&self) {
        self.disks.set_state(id_of(SICK), DiskState::Working);
    }

    async fn ready_in_time(&self, host: u32) {
        self.until(secs(30), &format!("host {host} is ready"), || self.is_ready(host)).await;
    }

    /// Checks that `host` stays unready, and names the sick voter.
    async fn keeps_waiting(&self, host: u32) {
        let is_ready = self.within(secs(45), || self.is_ready(host)).await;
        assert!(!is_ready, "it is ready without the sick voter{}", self.describe());
        assert!(self.awaited_by(host).contains(&SICK), "{}", self.describe());
    }

    /// Waits until `host` has saved a roster that lists it.
    async fn configured(&self, host: u32) {
        let deadline = self.world.now() + secs(30);
        let is_seated = async || self.voters(host).contains(&host);
        let is_seated = holds_by(&self.world, deadline, millis(1), is_seated).await;
        assert!(is_seated, "it is not seated{}", self.describe());
        assert_eq!(self.state(host, host), Some(ReplicaState::Joining));
    }

    /// Runs `step` while the host 0 writes and reads at `Quorum`, which must never fail.
    async fn serves_during(&self, step: impl Future<Output = ()>) {
        let is_done = Cell::new(false);
        let errors = RefCell::new(Vec::new());
        let user = async {
            let keyspace = self.keyspace(0);
            while !is_done.get() {
                let put = keyspace.put("probe", "1", Quorum).await;
                errors.borrow_mut().extend(put.err().map(|it| it.to_string()));
                let got = keyspace.get("probe", Quorum).await;
                errors.borrow_mut().extend(got.err().map(|it| it.to_string()));
                // The next write comes at once if the voters change.
                let voters = self.voters(0);
                let deadline = self.world.now() + millis(300);
                let have_changed = async || self.voters(0) != voters;
                let _may_stay = holds_by(&self.world, deadline, millis(10), have_changed).await;
            }
        };
        let step = async {
            step.await;
            self.world.run_for(secs(1)).await;
            is_done.set(true);
        };
        zip(user, step).await;
        let errors = errors.into_inner();
        assert!(errors.is_empty(), "{} operations fail, first: {}", errors.len(), errors[0]);
    }
}

#[test]
#[ignore = "slow"]
fn writes_go_on_when_a_voter_gets_sick_while_a_fourth_replica_copies() {
    with_each_sickness(Shape::new(3, 4), async |deployment, sickness| {
        let world = &deployment.world;
        world.now_goes_wrong().lasting(secs(4)).fault(narrow(&[0, 1, 2], &[3], 30_000));
        deployment.up([3]).await;
        world.run_for(secs(2)).await;
        assert_eq!(deployment.state(SICK, 3), Some(ReplicaState::Joining));
        deployment.sicken(sickness, &[3]);
        deployment.serves_during(world.run_for(secs(32))).await;
        assert!(deployment.is_ready(3), "{}", deployment.describe());
    });
}

#[test]
#[ignore = "slow"]
fn one_or_two_replicas_join_beside_a_sick_voter() {
    for hosts in [&[3][..], &[3, 4]] {
        with_each_sickness(Shape::new(3, 5), async |deployment, sickness| {
            deployment.sicken(sickness, hosts);
            deployment.up(hosts.to_vec()).await;
            let ready = join_all(hosts.iter().map(|host| deployment.ready_in_time(*host)));
            deployment.serves_during(async { _ = ready.await }).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn one_of_five_is_emptied_or_restarts_beside_a_sick_voter() {
    for (end, is_emptied) in [(End::Crash, true), (End::Crash, false), (End::Leave, false)] {
        with_each_sickness(Shape::new(5, 5), async |deployment, sickness| {
            deployment.sicken(sickness, &[4]);
            let restart = async {
                deployment.down([4], end).await;
                if is_emptied {
                    deployment.disks.lose(id_of(4));
                }
                deployment.up([4]).await;
                deployment.ready_in_time(4).await;
            };
            deployment.serves_during(restart).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn an_emptied_voter_waits_for_the_only_other_holder_of_a_write() {
    let two_sites =
        Shape { site: |host| if host < 3 { "east" } else { "west" }, ..Shape::new(5, 5) };
    for (shape, level) in [(Shape::new(3, 3), Quorum), (two_sites, LocalQuorum)] {
        check(0..1, |world| async move {
            let deployment = start(&world, shape).await;
            deployment.down(2..shape.hosts, End::Crash).await;
            deployment.keyspace(0).put("key", "1", level).await.expect("two of three");
            deployment.sicken(Sickness::Disk(DiskState::Hung), &[]);
            deployment.down([0], End::Crash).await;
            deployment.disks.lose(id_of(0));
            deployment.up(0..shape.hosts).await;
            deployment.within(secs(45), || deployment.is_ready(0)).await;
            let found = deployment.keyspace(0).get("key", level).await;
            assert!(!matches!(found, Ok(None)), "a read at {level:?} misses a write");
            deployment.keeps_waiting(0).await;
            deployment.repair_disk();
            deployment.ready_in_time(0).await;
            let found = deployment.keyspace(0).get("key", level).await;
            assert_eq!(found.expect("all are there"), Some("1".into()));
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_replica_that_needs_the_sick_voter_waits_outside_the_roster() {
    for shape in small_sites() {
        with_each_sickness(shape, async |deployment, sickness| {
            deployment.sicken(sickness, &[3]);
            deployment.up([3]).await;
            deployment.serves_during(deployment.keeps_waiting(3)).await;
            assert_eq!(deployment.voters(0), [0, 1, 2]);
            deployment.repair_disk();
            deployment.ready([3]).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_configured_replica_votes_although_a_voter_of_its_data_centre_gets_sick() {
    for shape in small_sites() {
        with_each_sickness(shape, async |deployment, sickness| {
            deployment.up([3]).await;
            deployment.configured(3).await;
            deployment.sicken(sickness, &[3]);
            deployment.until(secs(20), "it is ready", || deployment.is_ready(3)).await;
            deployment.serves_during(async {}).await;
        });
    }
}

/// A file of release 0.1.7 can be in the roster without enough comparisons, and no mark
/// `v1.vetted`.
#[test]
#[ignore = "slow"]
fn a_configured_replica_skips_a_sick_voter_after_a_restart_only_if_it_was_vetted() {
    for is_vetted in [true, false] {
        check(0..1, |world| async move {
            let deployment = start(&world, small_sites()[1]).await;
            deployment.up([3]).await;
            deployment.configured(3).await;
            deployment.sicken(Sickness::Disk(DiskState::Failed), &[]);
            deployment.down([3], End::Crash).await;
            if !is_vetted {
                let Ok(()) =
                    deployment.disks.of(id_of(3)).save_mark("v1.vetted", Bytes::new()).await;
            }
            deployment.up([3]).await;
            if !is_vetted {
                deployment.keeps_waiting(3).await;
                deployment.repair_disk();
            }
            deployment.ready_in_time(3).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_replica_that_dies_once_it_is_configured_is_removed_or_votes_at_its_return() {
    with_each_sickness(Shape::new(5, 6), async |deployment, sickness| {
        deployment.sicken(sickness, &[5]);
        deployment.up([5]).await;
        deployment.configured(5).await;
        deployment.down([5], End::Crash).await;
        deployment.serves_during(deployment.world.run_for(secs(20))).await;
        assert_eq!(deployment.voters(0), [0, 1, 2, 3, 4]);
    });
    with_each_sickness(Shape::new(3, 4), async |deployment, sickness| {
        deployment.sicken(sickness, &[3]);
        deployment.up([3]).await;
        deployment.configured(3).await;
        deployment.down([3], End::Crash).await;
        deployment.world.run_for(secs(15)).await;
        deployment.up([3]).await;
        deployment.ready_in_time(3).await;
        deployment.serves_during(async {}).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_voter_keeps_its_seat_if_half_of_the_others_are_sick() {
    for state in DiskState::SICK {
        check(0..1, |world| async move {
            let deployment = start(&world, Shape::new(5, 5)).await;
            deployment.disks.set_state(id_of(1), state);
            deployment.disks.set_state(id_of(2), state);
            deployment.down([4], End::Leave).await;
            deployment.up([4]).await;
            deployment.ready_in_time(4).await;
            let store = deployment.store(4);
            world.node(4).expect("it runs").spawn(async move { _ = store.retire().await });
            deployment.serves_during(world.run_for(secs(10))).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_joining_replica_backs_off_from_a_failed_disk() {
    check(0..1, |world| async move {
        let deployment = start(&world, small_sites()[1]).await;
        deployment.up([3]).await;
        deployment.configured(3).await;
        deployment.sicken(Sickness::Disk(DiskState::Failed), &[]);
        // Without this mark, the replica keeps needing an exchange with the sick voter.
        let Ok(()) = deployment.disks.of(id_of(3)).save_mark("v1.vetted", Bytes::new()).await;
        let calls = || {
            let methods = world.node(SICK).expect("it runs").stats().methods;
            methods.iter().map(|it| it.calls).sum::<u64>()
        };
        world.run_for(secs(5)).await;
        let before = calls();
        world.run_for(secs(10)).await;
        let rate = (calls() - before) / 10;
        // Each of three peers tries once a second, with a few calls.
        assert!(rate <= 20, "{rate} calls a second");
        assert_eq!(deployment.awaited_by(3), [SICK]);
    });
}
