//! The faults that follow a program's own code: stalls, slow syncs, and crashes at points.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::{plain_point, point};
use chinwag_sim::FaultKind::{self, *};
use chinwag_sim::net::{TcpListener, TcpStream};
use chinwag_sim::{Chaos, Process, Supervisor, World, check, millis, secs};
use chinwag_tests::reports::{assert_says, is_replay, replay, report, token_of};
use futures_lite::future::or;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::sleep;

use super::super::chaos::only;
use super::{Till, TillClient};

fn supervisor() -> Supervisor {
    Supervisor::restarting_after(secs(1))
}

/// A value that a story shares with its programs.
#[derive(Default)]
struct Shared<T>(Arc<Mutex<T>>);

impl<T> Shared<T> {
    fn with<R>(&self, act: impl FnOnce(&mut T) -> R) -> R {
        act(&mut self.0.lock().expect("no panic"))
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// An effect of a fault, as a program notices it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Stall,
    BriefSync,
    CrashAtPoint,
}

/// Reaches a point and syncs, and returns the effects that it has noticed.
async fn probe(world: &World, process: &Process<()>) -> Vec<Effect> {
    let mut effects = Vec::new();
    let is_brief = |began: Duration| (1..=128_000_000).contains(&(world.now() - began).as_nanos());
    // The times of these faults are whole milliseconds. Those of a pause hardly ever are.
    let began = world.now();
    point("awaited").await;
    if is_brief(began) && (world.now() - began).subsec_nanos().is_multiple_of(1_000_000) {
        effects.push(Effect::Stall);
    }

    let disk = process.disk();
    plain_point("plain");
    if disk.exists("file").is_err_and(|error| error.to_string().contains("has crashed")) {
        return vec![Effect::CrashAtPoint];
    }

    let began = world.now();
    _ = disk.unblock(|| disk.sync_dir(".")).await;
    if is_brief(began) {
        effects.push(Effect::BriefSync);
    }
    effects
}

/// Runs two probing programs under `chaos` and for a while after `calm`. Returns each effect with
/// its host.
async fn effects_under(world: &World, chaos: Chaos) -> BTreeSet<(u32, Effect)> {
    let seen = Shared::<BTreeSet<_>>::default();
    let own_seen = seen.clone();
    let own_world = world.clone();
    let main = move |process: Process<()>| {
        let seen = own_seen.clone();
        let world = own_world.clone();
        async move {
            process.ready(());
            loop {
                world.run_for(millis(500)).await;
                let effects = probe(&world, &process).await;
                seen.with(|seen| {
                    seen.extend(effects.iter().map(|effect| (process.host(), *effect)));
                });
            }
        }
    };
    world.chaos(chaos);
    world.processes::<_, io::Error, _>(2, supervisor(), main).await;
    world.run_for(secs(10)).await;

    world.calm().lasts(millis(1)).await;
    let effects = seen.with(std::mem::take);
    world.run_for(secs(5)).await;
    assert_eq!(seen.with(std::mem::take), BTreeSet::new(), "after `calm`");
    effects
}

fn kinds(kinds: &[FaultKind]) -> Chaos {
    Chaos::lasting(secs(60)).without(FaultKind::all()).with(kinds.iter().copied())
}

#[test]
fn each_kind_obeys_exemptions_exclusions_and_the_calm() {
    let all = kinds(&[FaultAtPoint, StalledTask, SyncLatency, Partition]).exempt([0]);
    for (chaos, expected) in [
        (all.clone(), &[][..]),
        (all.clone().with([Pause]), &[Effect::Stall]),
        (all.clone().with([SlowDisk]), &[Effect::BriefSync]),
        (all.clone().with([Kill]), &[Effect::CrashAtPoint]),
        (all.with([PowerOff]), &[Effect::CrashAtPoint]),
        (kinds(&[Kill, Pause]), &[]),
    ] {
        let seen = Shared::<BTreeSet<_>>::default();
        check(0..60, async |world: World| {
            let effects = effects_under(&world, chaos.clone()).await;
            seen.with(|seen| seen.extend(effects));
        });
        let expected = BTreeSet::from_iter(expected.iter().map(|effect| (1, *effect)));
        assert_eq!(seen.with(std::mem::take), expected, "{chaos:?}");
    }
}

#[test]
fn a_kind_without_its_effect_is_an_error() {
    let text = report(0..1, async |world: World| {
        effects_under(&world, only(9, StalledTask)).await;
    });
    assert_says(&text, &["a chaos has only {StalledTask}"]);
}

#[test]
fn a_stall_is_reported_and_replayed() {
    let text = report(0..20, async |world: World| {
        let effects = effects_under(&world, kinds(&[StalledTask, Pause])).await;
        assert!(effects.is_empty(), "a task has stalled");
    });
    if !is_replay() {
        assert_says(&text, &["stalls tasks (StalledTask)", "stalls for "]);
        let token = token_of(&text);
        let seed = token.split('.').next().expect("a seed");
        assert_says(&replay(token), &["a task has stalled"]);
        assert_says(&replay(seed), &["a task has stalled"]);
    }
}

/// Saves and sends a rising number after each point, and keeps the latest with its time in `last`.
async fn count_up(
    world: World,
    process: Process<()>,
    last: Shared<(u8, Duration)>,
) -> io::Result<()> {
    let mut file = process.disk().append("numbers")?;
    process.disk().sync_dir(".")?;
    let mut udp = world.runtime(1).bind_udp(([0, 0, 0, 0], 0).into()).await?;
    let peer = world.runtime(1).lookup("node0:80").await?[0];
    let mut stream = TcpStream::connect(peer).await?;
    process.ready(());
    loop {
        sleep(millis(200)).await;
        let number = last.with(|last| {
            *last = (last.0 + 1, world.now());
            last.0
        });

        plain_point("between");
        _ = file.write_all(&[number]);
        _ = file.sync_all();
        _ = std::future::poll_fn(|cx| udp.poll_send_to(cx, &[number], peer)).await;
        stream.write_u8(number).await?;
    }
}

/// Records the numbers that arrive over TCP and UDP.
async fn listen(world: World, process: Process<()>, seen: Shared<Vec<u8>>) -> io::Result<()> {
    let listener = TcpListener::bind("0.0.0.0:80").await?;
    let mut udp = world.runtime(0).bind_udp(([0, 0, 0, 0], 80).into()).await?;
    process.ready(());
    let datagrams = async {
        loop {
            let mut number = [0];
            std::future::poll_fn(|cx| udp.poll_recv_from(cx, &mut number)).await?;
            seen.with(|seen| seen.extend(number));
        }
    };
    let streams = async {
        loop {
            let (mut stream, _) = listener.accept().await?;
            let seen = seen.clone();
            tokio::spawn(async move {
                while let Ok(number) = stream.read_u8().await {
                    seen.with(|seen| seen.push(number));
                }
            });
        }
    };
    or(datagrams, streams).await
}

#[test]
fn nothing_is_sent_or_saved_after_a_crash_at_a_plain_point() {
    let crash_count = AtomicU32::new(0);
    check(0..20, async |world: World| {
        world.use_tokio().await;
        let last = Shared::<(u8, Duration)>::default();
        let seen = Shared::<Vec<u8>>::default();
        let main = {
            let shared = (world.clone(), last.clone(), seen.clone());
            move |process: Process<()>| {
                let (world, last, seen) = shared.clone();
                async move {
                    match process.host() {
                        0 => listen(world, process, seen).await,
                        _ => count_up(world, process, last).await,
                    }
                }
            }
        };
        world.processes(2, supervisor(), main).await;

        let interrupted = Shared::<Vec<u8>>::default();
        let own_interrupted = interrupted.clone();
        let own_world = world.clone();
        world.on_crash(move |_| {
            let (number, at) = last.with(|last| *last);
            if at == own_world.now() {
                own_interrupted.with(|numbers| numbers.push(number));
            }
        });
        world.chaos(only(20, FaultAtPoint).with([Kill, PowerOff]).exempt([0]));
        world.run_for(secs(25)).await;

        let saved = world.disk(1).read("numbers").expect("the file is there");
        let sent = seen.with(std::mem::take);
        assert!(!saved.is_empty() && !sent.is_empty());
        for number in interrupted.with(std::mem::take) {
            assert!(!saved.contains(&number) && !sent.contains(&number), "{number} got out");
            crash_count.fetch_add(1, Relaxed);
        }
    });
    assert!(crash_count.into_inner() >= 5);
}

#[test]
fn a_loop_that_retries_a_write_ends_with_its_crash() {
    let retry_count = Shared::<u32>::default();
    check(0..20, async |world: World| {
        world.chaos(only(10, FaultAtPoint).with([Kill]));
        let shared = (world.clone(), retry_count.clone());
        let main = move |process: Process<()>| {
            let (world, retry_count) = shared.clone();
            async move {
                process.ready(());
                loop {
                    world.run_for(millis(200)).await;
                    plain_point("before a write");
                    while process.disk().write("file", "data").is_err() {
                        retry_count.with(|count| *count += 1);
                    }
                }
            }
        };
        world.processes::<_, io::Error, _>(1, supervisor(), main).await;
        world.run_for(secs(10)).await;
    });
    assert!(retry_count.with(|count| *count > 0), "no seed has crashed at the point");
}

#[test]
fn a_host_crashes_soon_after_an_error_of_its_disk() {
    let text = report(0..20, async |world: World| {
        world.chaos(only(20, CrashAfterError).with([PowerOff, DiskError]));
        let shared = (world.clone(), Shared::<Option<Duration>>::default());
        let (own_world, failed_at) = shared.clone();
        let main = move |process: Process<()>| {
            let (world, failed_at) = shared.clone();
            async move {
                process.ready(());
                loop {
                    world.run_for(millis(100)).await;
                    if process.disk().sync_dir(".").is_err() {
                        failed_at.with(|at| *at = Some(world.now()));
                    }
                }
            }
        };
        world.processes::<_, io::Error, _>(1, supervisor(), main).await;
        world.on_crash(move |_| {
            let failed_at = failed_at.with(|at| *at);
            assert!(failed_at.is_none_or(|at| own_world.now() - at > millis(20)), "too soon");
        });
        world.run_for(secs(20)).await;
    });
    assert_says(&text, &["too soon", "loses power soon after an error of its disk"]);
}

/// The rare point is reached once, after 500 passes through the hot one.
#[test]
#[ignore = "slow"]
fn a_rare_point_gets_its_share_beside_a_hot_one() {
    let crashes = Shared::<Vec<&str>>::default();
    check(0..200, async |world: World| {
        world.chaos(only(60, FaultAtPoint).with([Kill]));
        let shared = (world.clone(), crashes.clone(), Shared::<u32>::default());
        let main = move |process: Process<()>| {
            let (world, crashes, passes) = shared.clone();
            async move {
                process.ready(());
                for _ in 0..1_000 {
                    world.run_for(millis(2)).await;
                    passes.with(|passes| *passes += 1);
                    let name = if passes.with(|passes| *passes == 500) { "rare" } else { "hot" };
                    plain_point(name);
                    if process.disk().exists("file").is_err() {
                        crashes.with(|crashes| crashes.push(name));
                    }
                }
                std::future::pending().await
            }
        };
        world.processes::<_, io::Error, _>(1, supervisor(), main).await;
        world.run_for(secs(60)).await;
    });

    let crashes = crashes.with(std::mem::take);
    let [rare, hot] = ["rare", "hot"].map(|name| crashes.iter().filter(|at| **at == name).count());
    assert!(hot > 0 && rare * 20 >= hot, "{rare} crashes at the rare point, {hot} at the hot one");
}

#[test]
fn a_task_stalls_at_an_answer_without_any_point() {
    let text = report(0..20, async |world: World| {
        let nodes = world.cluster(2, |node| node.add_service(Till)).await;
        world.chaos(only(5, StalledTask).with([Pause]).exempt([1]));
        let till = TillClient(nodes[0].client(2));
        let first_answered = async move {
            for _ in 0..10 {
                let pay = async |order| till.pay().await.map(|_| order).ok();
                assert_ne!(or(pay("first"), pay("second")).await, Some("second"), "overtaken");
            }
        };
        nodes[0].runtime().spawn(first_answered).await.expect("no answer is overtaken");
    });
    assert_says(&text, &["at an answer of \"pay\"", "(StalledTask)"]);
}

/// Runs two programs through a chaos of 30 s. Each probes until it is asked to terminate,
/// and then runs `shut_down` with the effects that it has noticed.
async fn with_shutdown<F: Future<Output = io::Result<()>> + Send + 'static>(
    world: World,
    shut_down: fn(World, Process<()>, Vec<Effect>) -> F,
) {
    world.chaos(Chaos::lasting(secs(30)));
    let own_world = world.clone();
    let main = move |process: Process<()>| {
        let world = own_world.clone();
        async move {
            process.ready(());
            let mut effects = Vec::new();
            let work = async {
                loop {
                    world.run_for(millis(500)).await;
                    effects.extend(probe(&world, &process).await);
                }
            };
            or(process.terminated(), work).await;
            shut_down(world, process, effects).await
        }
    };
    world.processes(2, supervisor(), main).await;
    world.run_for(secs(30)).await;
    world.calm().converges_within(secs(120)).await;
}

#[test]
#[ignore = "slow"]
fn stalls_and_brief_syncs_excuse_no_failed_shutdown() {
    async fn shut_down(_: World, _: Process<()>, effects: Vec<Effect>) -> io::Result<()> {
        let has_both = effects.contains(&Effect::Stall) && effects.contains(&Effect::BriefSync);
        if has_both { Err(io::Error::other("a planted defect")) } else { Ok(()) }
    }
    let text = report(0..200, |world| with_shutdown(world, shut_down));
    assert_says(&text, &["fails: shutdown: ", "(StalledTask)", "(SyncLatency)"]);
}

#[test]
#[ignore = "slow"]
fn stalls_and_brief_syncs_fail_no_shutdown_that_has_a_tight_deadline() {
    async fn shut_down(world: World, process: Process<()>, _: Vec<Effect>) -> io::Result<()> {
        let deadline = world.now() + millis(10);
        let disk = process.disk();
        for _ in 0..100 {
            point("flushing").await;
            disk.unblock(|| disk.sync_dir(".")).await?;
        }
        if world.now() < deadline { Ok(()) } else { Err(io::ErrorKind::TimedOut.into()) }
    }
    check(0..200, |world| with_shutdown(world, shut_down));
}
