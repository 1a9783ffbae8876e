//! The seeded program of balanced calls. It runs each episode twice: balanced, and with plain
//! rotation as the control.

use chinwag_tests::cases::{check_cases, combine, in_turn};
use chinwag_tests::seeds;

use super::long_polls::poll_through_bursts;
use super::*;

/// The length of an episode, in which 2,000 calls are made.
const SECONDS: u64 = 10;

/// The number of calls by which balancing may do worse than rotation: 3 %.
const TOLERANCE: usize = 60;

/// The kinds of episode.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    AllSlow,
    SlowRequests,
    MostSick,
    ColdCaches,
    QuickErrors,
    LongPolls,
    FewSick,
}

/// The kinds from which an episode is drawn. `FewSick` is twice as likely as the others.
const KINDS: [Kind; 8] = [
    Kind::AllSlow,
    Kind::SlowRequests,
    Kind::MostSick,
    Kind::ColdCaches,
    Kind::QuickErrors,
    Kind::LongPolls,
    Kind::FewSick,
    Kind::FewSick,
];

/// A seed draws the selector, the type of the reply, and the second of two episodes. Calls of a
/// slow method run beside them. After each episode all members recover, and must get calls again.
#[test]
#[ignore = "slow"]
fn balancing_avoids_sick_members_and_never_does_worse_than_rotation() {
    #[derive(Clone, Copy)]
    struct Setup {
        members: u32,
        first: Kind,
    }

    let sizes = in_turn("members", 2..=8);
    let kinds = in_turn("first episode", KINDS);
    let cases = combine(&sizes, &kinds, |members, first| Setup { members, first });

    let seeds = seeds!(quick: 1, whole: 16);
    check_cases(seeds, &cases, |world, Setup { members, first }| async move {
        let log = Log::warnings();
        let mut cluster = Cluster::in_one_data_center(&world, members).await;
        cluster.reply = Reply::ALL[world.choose(3) as usize];
        if world.choose(2) == 0 {
            cluster.caller.set_selector(PowerOfTwo::new(0));
        }
        let (runtime, client) = (cluster.caller.runtime(), cluster.caller.balanced());
        cluster.caller.spawn(async move {
            loop {
                let client = ServerClient(client.clone());
                runtime.spawn(async move { client.report().await.expect("it always works") });
                runtime.sleep(millis(100)).await;
            }
        });
        for kind in [first, KINDS[world.choose(8) as usize]] {
            let ejections = cluster.caller.stats().ejections;
            run_episode(&cluster, kind, members).await;
            assert!(
                kind != Kind::AllSlow || cluster.caller.stats().ejections == ejections,
                "all are slow"
            );
            cluster.set_sick([]);
            world.run_for(secs(16)).await;
            let outcome = cluster.load(members.into()).await;
            assert_eq!((outcome.bad, outcome.members_with(100)), (0, members as usize));
            assert_eq!(log.take("method=\"report\""), [""; 0]);
        }
    });
}

async fn run_episode(cluster: &Cluster, kind: Kind, members: u32) {
    let world = &cluster.world;
    let first = world.choose(members);
    let ids = |count| (0..count).map(move |at| u64::from(2 + (first + at) % members));
    let any_kind = || Sickness::AVOIDED[world.choose(3) as usize];
    let up_to = |most| 1 + world.choose(most);
    // If errors may be hidden, slow members are avoided only while they are a minority.
    let slow_max = if cluster.reply == Reply::Struct { (members - 1) / 2 } else { members / 2 };
    match kind {
        // Every member is slow.
        Kind::AllSlow => {
            _ = compare(cluster, ids(members).map(|id| (id, Sickness::Slow)), |_| 20).await;
        }
        // Some requests are slow, whichever member gets them.
        Kind::SlowRequests => {
            let percent = up_to(50);
            let time_ms = |rng: &mut Rng| if rng.below(100) < percent { 1_000 } else { 20 };
            let outcome = compare(cluster, [], time_ms).await;
            assert_eq!(outcome.members_with(1_000 / members as usize), members as usize);
        }
        // Most members are sick.
        Kind::MostSick => {
            _ = compare(cluster, ids(members / 2 + 1).map(|id| (id, any_kind())), |_| 20).await;
        }
        // Some members have a cold cache, which the episode must warm.
        Kind::ColdCaches => {
            let cold = ids(up_to(members - 1)).map(|id| (id, Sickness::Cold { calls: 30 }));
            compare(cluster, cold, |_| 20).await;
            let outcome = cluster.load(members.into()).await;
            assert_eq!(outcome.members_with(100), members as usize, "{outcome:?}");
        }
        // Some members reply with errors at once.
        Kind::QuickErrors => {
            let time_ms = [5, 20, 150, 2_000][world.choose(4) as usize];
            // A majority that hides its errors looks healthy, and attracts calls.
            let erring_max = if cluster.reply == Reply::Struct { members / 2 } else { members - 1 };
            let erring = ids(up_to(erring_max)).map(|id| (id, Sickness::RepliesError));
            compare(cluster, erring, |_| time_ms).await;
        }
        // The calls are long polls.
        Kind::LongPolls => {
            let (hold, pause) = (secs(up_to(7).into()), [millis(up_to(30_000).into())]);
            let control =
                poll_through_bursts(cluster, Some(Rotation::default()), hold, &pause).await;
            let (wait, failed) = poll_through_bursts(cluster, None, hold, &pause).await;
            assert!(wait < secs(2) && failed <= control.1, "{wait:?}, {failed}; {control:?}");
        }
        // At most half are sick, each in its own way.
        Kind::FewSick => {
            let count = up_to(members / 2);
            let outcome = compare(cluster, ids(count).map(|id| (id, any_kind())), |_| 20).await;
            assert!(outcome.bad < 100 || count > slow_max, "{count} are sick: {outcome:?}");
        }
    }
}

/// Makes the same calls in plain rotation and then balanced, and checks that the balanced ones do
/// no worse. Returns their outcome.
async fn compare(
    cluster: &Cluster,
    sick: impl IntoIterator<Item = (u64, Sickness)>,
    time_ms: impl Fn(&mut Rng) -> u64,
) -> Outcome {
    let (sick, rotation) = (Vec::from_iter(sick), Rotation::default());
    let run = async |configure: &dyn Fn(Balanced<Server>) -> Balanced<Server>| {
        let mut rng = Rng::new(cluster.world.seed());
        cluster.set_sick(sick.clone());
        cluster.load_with(SECONDS, configure, || time_ms(&mut rng)).await
    };
    let control = run(&|client| client.selector(rotation.clone())).await;
    let outcome = run(&|client| client).await;
    assert!(
        outcome.failed <= control.failed + TOLERANCE && outcome.bad <= control.bad + TOLERANCE,
        "{sick:?} with {:?}: balanced {outcome:?}, in rotation {control:?}",
        cluster.reply
    );
    outcome
}
