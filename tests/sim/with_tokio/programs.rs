//! Programs that start their own nodes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use chinwag_conformance::probe::{Probe, echo};
use chinwag_sim::check::At;
use chinwag_sim::fault::Fault;
use chinwag_sim::net::{TcpListener, TcpStream};
use chinwag_sim::{Handles, World, check, millis, secs};
use chinwag_tests::cases::{Case, case, check_cases};
use chinwag_tests::keys::secret;
use chinwag_tests::programs::programs;
use chinwag_tests::reports::{assert_found_and_replayed, assert_says, is_replay, replay, report};
use chinwag_tests::seeds;
use chinwag_tokio::{Builder, Config, Guest, Identity, Node, NodeId, Tokio};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn builder(id: impl Into<Identity>) -> Builder<Tokio> {
    Node::builder(id, SocketAddr::from(([0, 0, 0, 0], 4000))).cluster("shop").seeds(["shop:4000"])
}

async fn start(id: impl Into<Identity>) -> Result<Node> {
    let node = builder(id).secret(secret(1)).start().await?;
    node.add_service(Probe::default())?;
    Ok(node)
}

/// Starts three shops whose ids `id_of` chooses, and waits until they see each other.
async fn shops(world: &World, id_of: impl Fn(u32) -> u64 + Send + Sync + 'static) -> Handles<Node> {
    world.use_tokio().await;
    world.name("shop", 0..3);
    let shops = programs(world, 3, move |host| start(id_of(host))).await;
    world.calm().converges_within(secs(10)).await;
    shops
}

fn ids_seen_by(world: &World, host: u32) -> Vec<u64> {
    let view = world.node(host).expect("it runs").members();
    view.members().iter().map(|member| member.id.get()).collect()
}

#[test]
fn an_id_comes_from_the_name_of_the_host_and_a_guest_finds_it() {
    check(0..1, |world| async move {
        world.name("shop", [0, 1]);
        let program = async |host| {
            if host < 2 {
                return start(Identity::of_host()?).await.map(Some);
            }
            let guest = Guest::builder(["shop:4000"]).cluster("shop").secret(secret(1));
            guest.connect().await?.wait_for(|view| view.live() == 2, secs(10)).await?;
            Ok(None)
        };
        programs(&world, 3, program).await;
        world.calm().converges_within(secs(10)).await;
        assert_eq!(ids_seen_by(&world, 0), [NodeId::from_name("node1").get()]);
    });
}

#[test]
fn an_id_returns_on_another_host() {
    let cases: [Case<fn(&World)>; 3] = [
        case("after a power cut", [0], |world| world.now_goes_wrong().power_off(0)),
        case("after a leave", [1], |world| world.now_goes_wrong().leave(0)),
        case("before a kill", [2], |world| world.at(world.now() + secs(5)).kill(0)),
    ];
    check_cases(0..3, &cases, |world, end_old_host| async move {
        world.spare_hosts(1);
        let shops = shops(&world, |host| 30 - u64::from(host % 3)).await;
        end_old_host(&world);
        shops.start(3).await;
        world.run_for(secs(6)).await;
        world.calm().converges_within(secs(100)).await;
        assert_eq!(echo(&shops.get(1).expect("it runs"), 30).await, Ok((29, 30)));
        assert!(shops.get(0).is_none());
    });
}

#[test]
fn convergence_waits_for_a_program_that_the_calm_restarts() {
    check(0..1, |world| async move {
        let shops = shops(&world, u64::from).await;
        world.now_goes_wrong().lasting(secs(99)).kill(1);
        world.run_for(secs(2)).await;
        world.calm().converges_within(secs(10)).await;
        assert_eq!(shops.get(1).expect("it runs").members().live(), 3);
    });
}

#[test]
fn a_host_returns_with_a_new_id() {
    check(0..2, |world| async move {
        let next_id = AtomicU64::new(100);
        let shops = shops(&world, move |_| next_id.fetch_sub(1, Relaxed)).await;
        shops.restart(1).await;
        shops.get(2).expect("it runs").leave().await.expect("it leaves");
        shops.restart(2).await;
        world.calm().converges_within(secs(60)).await;
        assert_eq!(ids_seen_by(&world, 0), [96, 97]);
    });
}

#[test]
fn a_program_restarts_its_node_and_ends_it_by_a_drop() {
    check(0..1, |world| async move {
        world.name("shop", [0, 1]);
        let program = async |host| {
            let first = start(u64::from(host)).await?;
            first.shutdown().await;
            let second = start(u64::from(host)).await?;
            assert!(second.epoch() > first.epoch());
            Result::Ok(second)
        };
        let shops = programs(&world, 2, program).await;
        world.calm().converges_within(secs(10)).await;
        assert_eq!(ids_seen_by(&world, 0), [1]);
        drop(shops.take(1));
        world.calm().converges_within(secs(60)).await;
        assert!(world.node(1).is_none());
    });
}

#[test]
#[ignore = "slow"]
fn programs_with_old_or_new_ids_pass_the_oracles_in_swarms() {
    #[derive(Clone, Copy)]
    struct Setup {
        keeps_ids: bool,
        swarm: fn(&World, Duration),
    }

    let cases = [
        case("old ids, common faults", [0], Setup { keeps_ids: true, swarm: World::swarm }),
        case("new ids, common faults", [1], Setup { keeps_ids: false, swarm: World::swarm }),
        case("old ids, rare faults", [2], Setup { keeps_ids: true, swarm: World::odd_swarm }),
        case("new ids, rare faults", [3], Setup { keeps_ids: false, swarm: World::odd_swarm }),
    ];

    check_cases(seeds!(quick: 4, whole: 24), &cases, |world, setup| async move {
        let Setup { keeps_ids, swarm } = setup;
        let next_id = AtomicU64::new(1_000);
        let id_of = move |host| match keeps_ids {
            true => 3 - u64::from(host),
            false => next_id.fetch_sub(1, Relaxed),
        };
        let shops = shops(&world, id_of).await;
        swarm(&world, secs(30));
        world.run_for(secs(30)).await;
        _ = world.calm();
        for host in 0..3 {
            shops.start(host).await;
        }
        world.calm().converges_within(secs(300)).await;
        assert_eq!(ids_seen_by(&world, 0).len(), 2);
    });
}

#[test]
fn the_oracles_judge_a_program_by_its_own_settings() {
    let story = async |world: World, round_trip| {
        world.regions(&[("eu", &[0]), ("us", &[1])], &[("eu", "us", round_trip)]);
        world.name("shop", [0, 1]);
        let builder = |host| builder(format!("shop-{host}")).config(Config::local());
        programs(&world, 2, move |host| builder(host).start()).await;
        world.run_for(secs(10)).await;
    };
    check(0..1, |world| story(world, millis(1)));
    assert_says(&report(0..8, |world| story(world, secs(1))), &["accuracy: "]);
}

#[test]
fn the_bound_of_timestamps_follows_the_drift_of_the_program() {
    check(0..1, |world| async move {
        let nodes = programs(&world, 1, |_| builder(7).drift_max(secs(60)).start()).await;
        let node = nodes.get(0).expect("it runs");
        node.clock().observe(chinwag::Timestamp::at(node.now().wall + secs(30))).expect("near");
        world.run_for(secs(2)).await;
    });
}

#[test]
fn a_mock_without_a_node_has_a_name_and_restarts() {
    async fn mock(answer: u64) -> Result<Option<Node>> {
        let listener = TcpListener::bind("0.0.0.0:80").await?;
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                _ = stream.write_u64(answer).await;
            }
        });
        Ok(None)
    }
    check(0..1, |world| async move {
        world.use_tokio().await;
        world.name("db", [1]);
        world.spare_hosts(1);
        let starts = Arc::new(AtomicU64::new(1));
        let program = move |host| {
            let starts = starts.clone();
            async move {
                match host {
                    0 => start("shop").await.map(Some),
                    _ => mock(starts.fetch_add(1, Relaxed)).await,
                }
            }
        };
        let apps = programs(&world, 2, program).await;
        let shop = world.node(0).expect("it runs");
        let query = async || TcpStream::connect("db:80").await?.read_u64().await;
        let ask = async || super::on(&shop, query()).await.ok();
        apps.start(1).await;
        assert_eq!(ask().await, Some(1));
        apps.restart(1).await;
        assert_eq!(ask().await, Some(2));
        for (end, answer) in [At::kill, At::power_off, At::leave].into_iter().zip(3..) {
            end(world.now_goes_wrong().lasting(secs(1)), 1);
            world.run_for(millis(500)).await;
            assert!(apps.get(1).is_none());
            world.run_for(secs(1)).await;
            assert_eq!(ask().await, Some(answer));
        }
        world.shut_down(1).await;
        assert_eq!(ask().await, None);
        apps.start(2).await;
        world.name("db", [2]);
        assert_eq!(ask().await, Some(6));
        world.name("db", []);
        assert_eq!(ask().await, None);
    });
}

#[test]
fn a_crash_interrupts_a_start() {
    check(0..1, |world| async move {
        world.use_tokio().await;
        world.at(secs(1)).lasting(secs(1)).kill(0);
        let program = async |_| {
            tokio::time::sleep(secs(3)).await;
            start(7).await
        };
        programs(&world, 1, program).await;
        assert_eq!(world.now().as_secs(), 5);
    });
}

/// The program stores the id that it has drawn, and forgets to sync the directory.
#[test]
#[ignore = "slow"]
fn a_bug_in_a_start_is_found_shrunk_and_replayed() {
    async fn program(world: World, host: u32) -> Result<Node> {
        let disk = world.disk(host);
        if !disk.exists("id")? {
            disk.write("id", world.runtime(host).seed().to_string())?;
            disk.open("id")?.sync_all()?;
        }
        start(String::from_utf8(disk.read("id")?)?).await
    }
    let parts = ["a node has lost its id", "it needs: ", "calm-"];
    assert_found_and_replayed(0..100, &parts, |world| async move {
        world.name("shop", 0..3);
        let own = world.clone();
        let shops = programs(&world, 3, move |host| program(own.clone(), host)).await;
        let ids = || [0, 1, 2].map(|host| shops.get(host).expect("it runs").id());
        let before = ids();
        world.swarm(secs(5));
        world.run_for(secs(5)).await;
        world.calm().lasts(secs(5)).await;
        assert_eq!(ids(), before, "a node has lost its id");
    });
}

#[test]
#[ignore = "slow"]
fn a_mistaken_program_fails_with_the_cause() {
    type Program = fn(u32) -> chinwag::runtime::BoxFuture<Result<Node>>;
    let cases: [(&str, Program); 6] = [
        ("host 0 fails: no settings", |_| Box::pin(async { Err("no settings".into()) })),
        ("host 0 has not called `Process::ready`", |_| Box::pin(std::future::pending())),
        ("by host 0, host 1, idle since", |host| {
            Box::pin(async move {
                let node = Node::builder(u64::from(host), "127.0.0.1:0".parse()?).start().await?;
                Ok(node.runtime().spawn(std::future::pending()).await?)
            })
        }),
        ("hosts 0 and 1 both have the id 7", |_| Box::pin(start(7))),
        ("a world has one cluster", |host| {
            Box::pin(async move { Ok(builder(7).cluster(host.to_string()).start().await?) })
        }),
        ("starts a second node", |_| {
            Box::pin(async {
                let first = start(1).await?;
                Node::builder(2, "127.0.0.1:0".parse()?).start().await?;
                Ok(first)
            })
        }),
    ];
    for (cause, program) in cases {
        let text = report(0..1, async |world| {
            world.name("shop", [0, 1]);
            programs(&world, 2, program).await;
            world.calm().converges_within(secs(1)).await;
        });
        assert_says(&text, &[cause]);
    }
    for (cause, name) in [("without a port", "db:80"), ("there is no host 1", "db")] {
        let text = report(0..1, async |world| {
            world.name(name, [1]);
            programs(&world, 1, |_| start(7)).await;
        });
        assert_says(&text, &[cause]);
    }
}

#[test]
fn the_report_of_a_stuck_story_names_the_tasks_that_wait() {
    const LINE: u32 = line!();
    async fn relay(from: oneshot::Receiver<()>, _to: oneshot::Sender<()>, pause: u64) {
        tokio::time::sleep(secs(pause)).await;
        _ = from.await;
    }
    let text = report(0..1, async |world| {
        world.use_tokio().await;
        let program = async |_| {
            let (to_one, one) = oneshot::channel();
            let (to_other, other) = oneshot::channel();
            tokio::spawn(async {});
            tokio::spawn(relay(one, to_other, 2));
            Result::Ok(tokio::spawn(relay(other, to_one, 1)))
        };
        _ = programs(&world, 1, program).await.take(0).expect("it runs").await;
    });
    let position = |offset| text.find(&format!("programs.rs:{}:", LINE + offset));
    assert_eq!(position(10), None, "{text}");
    assert!(position(12).is_some() && position(12) < position(11), "{text}");
    assert_says(&text, &["by host 0, idle since 2.00"]);
}

/// The warnings bypass the test harness's output capture, so the test runs itself in a child
/// process to read them.
#[test]
fn the_real_disk_and_faults_of_the_builder_get_warnings() {
    if !is_replay() {
        let parts = ["`tokio::fs`", "`member_file`", "`keyring_file`", "cannot choose the id"];
        let text = replay("0");
        assert_says(&text, &parts);
        assert_says(&text, &["did not fail"]);
        return assert!(!replay("1").contains("tokio::fs"));
    }

    let cases = [
        case("the writer of a real file loses power", [0], 0),
        case("the other host loses power", [1], 1),
    ];
    check_cases(0..1, &cases, |world, victim| async move {
        world.use_tokio().await;
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().to_owned();
        let program = move |host| {
            let path = path.clone();
            async move {
                match host {
                    0 => tokio::fs::write(path.join("data"), "unsynced").await?,
                    _ => tokio::task::spawn_blocking(|| ()).await?,
                }
                let builder = builder(u64::from(host)).secret(secret(1));
                let builder = builder.member_file(path.join("members"));
                Result::Ok(builder.keyring_file(path.join("keys")).start().await?)
            }
        };
        programs(&world, 2, program).await;
        world.now_goes_wrong().fault(Fault::Foreign(1));
        world.now_goes_wrong().power_off(victim);
        world.run_for(secs(2)).await;
        assert_eq!(std::fs::read_dir(folder.path()).expect("it exists").count(), 1);
    });
}
