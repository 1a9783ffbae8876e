//! The sharded cache: in the simulator, and as three processes of which one is killed and comes
//! back.

#![expect(clippy::disallowed_methods, reason = "processes run in real time")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use chinwag::Node;
use chinwag::sim::{World, check, millis, secs};
use chinwag_tests::child::KillOnDrop;

use crate::examples::shards::{Cache, ShardError};

const SETTINGS: &str = include_str!("../../shards.toml");

fn value_of(key: u32) -> Vec<u8> {
    key.to_le_bytes().repeat(10)
}

#[test]
#[ignore = "slow"]
fn keys_survive_the_death_of_each_node_in_turn() {
    check(0..4, |world: World| async move {
        let boot = |node: Node| async move { Cache::start(&node) };
        let (_, caches) = world.cluster_of(4, boot).await;
        world.run_for(secs(10)).await;
        let cache = caches.get(0).expect("it runs");
        for key in 0..20 {
            cache.put(&key.to_string(), value_of(key)).await.expect("its owners are there");
        }
        for dies in [1, 2, 3] {
            world.now_goes_wrong().lasting(secs(60)).crash(dies);
            world.run_for(secs(50)).await;
            for key in 0..20 {
                let found = cache.get(&key.to_string()).await.expect("an owner answers");
                assert_eq!(found, Some(value_of(key)), "{key}, while {dies} is away");
            }
            // The node restarts empty and receives its share of the keys.
            world.calm().converges_within(secs(60)).await;
            world.run_for(secs(20)).await;
        }
        assert_eq!(cache.keys().await.expect("all answer").len(), 20);
        let too_long = cache.put("long", vec![0; (1 << 20) + 1]).await.expect_err("too long");
        assert_eq!(too_long.app_error(), Some(ShardError::TooLong((1 << 20) + 1)));
    });
}

/// Each leaving node sends its keys to the others, and does not learn that they are leaving too.
#[test]
fn all_stop_at_once_in_seconds() {
    check(0..8, |world: World| async move {
        let boot = |node: Node| async move { Cache::start(&node) };
        let (nodes, caches) = world.cluster_of(3, boot).await;
        drop(nodes);
        for key in 0..30 {
            let cache = caches.get(key % 3).expect("it runs");
            cache.put(&key.to_string(), value_of(key)).await.expect("its owners are there");
        }
        for node in 0..3 {
            world.now_goes_wrong().leave(node);
            world.run_for(millis(world.choose(4).into())).await;
        }
        world.run_for(secs(8)).await;
        let running: Vec<u32> = (0..3).filter(|&node| world.node(node).is_some()).collect();
        assert!(running.is_empty(), "{running:?} have not ended");
    });
}

/// One node as a process, killed when it is dropped.
struct Process {
    child: KillOnDrop,
    /// The node's cluster address and its HTTP address.
    node: String,
    http: String,
}

impl Process {
    fn start(id: u32, seeds: &str) -> Self {
        Self::start_in("shards", id.into(), seeds)
    }

    fn start_in(cluster: &str, id: u64, seeds: &str) -> Self {
        let settings = concat!(env!("CARGO_MANIFEST_DIR"), "/shards.toml");
        let mut child = Command::new(env!("CARGO_BIN_EXE_chinwag-shards"))
            .arg(settings)
            .env("SHARDS_ID", id.to_string())
            .envs([("SHARDS_LISTEN", "127.0.0.1:0"), ("SHARDS_HTTP", "127.0.0.1:0")])
            .env("SHARDS_MEMBERSHIP__CLUSTER", cluster)
            .envs([("SHARDS_ID_FROM_HOST", "false"), ("SHARDS_MEMBERSHIP__LEAVE_ACKS", "2")])
            .env("SHARDS_SEEDS", seeds)
            .stderr(Stdio::piped())
            .spawn()
            .expect("it was built");
        let mut said = String::new();
        let stderr = child.stderr.take().expect("piped");
        BufReader::new(stderr).read_line(&mut said).expect("text");
        let mut words = said.split_whitespace();
        let node = words.find(|word| word.contains(':')).unwrap_or_else(|| panic!("{said}"));
        let http = words.find_map(|word| word.strip_prefix("http://")).expect("an address");
        Self { child: KillOnDrop(child), node: node.into(), http: http.into() }
    }

    /// Sends an HTTP request, and returns the response's status and body.
    fn ask(&self, method: &str, path: &str, body: &[u8]) -> (u16, Vec<u8>) {
        let mut stream = TcpStream::connect(&self.http).expect("it listens");
        let len = body.len();
        let head = format!("{method} {path} HTTP/1.1\r\nHost: cache\r\nConnection: close\r\n");
        write!(stream, "{head}Content-Length: {len}\r\n\r\n").expect("sent");
        stream.write_all(body).expect("sent");
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).expect("received");
        let end = answer.windows(4).position(|at| at == b"\r\n\r\n").expect("headers");
        let status = String::from_utf8_lossy(&answer[9..12]).parse().expect("a status");
        (status, answer.split_off(end + 4))
    }

    fn has_metric(&self, line: &str) -> bool {
        let (_, page) = self.ask("GET", "/metrics", b"");
        String::from_utf8_lossy(&page).lines().any(|other| other == line)
    }
}

fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..900 {
        if holds() {
            return;
        }
        sleep(Duration::from_millis(100));
    }
    panic!("not in 90 s: {what}");
}

#[test]
fn help_is_no_file_name() {
    let program = env!("CARGO_BIN_EXE_chinwag-shards");
    let output = Command::new(program).arg("--help").output().expect("it was built");
    let help = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && help.contains("SHARDS_SEEDS"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_answers_the_tool_and_is_not_healthy_once_it_is_evicted() {
    let process = Process::start(1, "");
    let other = chinwag::tokio::Node::builder(2, ([127, 0, 0, 1], 0).into()).cluster("shards");
    let other = other.seeds([process.node.clone()]).start().await.expect("a free port");
    other.wait_for(|view| view.live() == 2, secs(90)).await.expect("it joins");
    let admin = other.client::<chinwag::admin::Administration>(1).timeout(secs(90));
    let counts = admin.call(&chinwag::admin::wire::Count).await.expect("it has the extension");
    assert!(counts.totals.iter().any(|total| total.0 == "chinwag_ready"));
    assert_eq!(process.ask("GET", "/live", b"").0, 200);
    other.evict(1).expect("it is a member");
    wait_until("it is not healthy", || process.ask("GET", "/health", b"").0 == 503);
    for path in ["/live", "/health", "/ready"] {
        let (status, reason) = process.ask("GET", path, b"");
        assert!(status == 503 && String::from_utf8_lossy(&reason).contains("evicted"), "{path}");
    }
}

#[test]
fn of_three_processes_one_is_killed_and_comes_back() {
    let one = Process::start(1, "");
    assert_eq!(one.ask("GET", "/ready", b"").0, 200, "it has nobody to look for");
    let [two, mut three] = [2, 3].map(|id| Process::start(id, &one.node));
    let sees = |process: &Process, count| process.has_metric(&format!("chinwag_members {count}"));
    wait_until("all see three", || [&one, &two, &three].iter().all(|of| sees(of, 3)));
    let key = |at: u32| format!("/cache/{at}");
    for at in 0..30 {
        assert_eq!(two.ask("PUT", &key(at), &value_of(at)).0, 201);
    }
    let has_all = |process: &Process| {
        (0..30).all(|at| process.ask("GET", &key(at), b"") == (200, value_of(at)))
    };
    assert!(has_all(&one) && has_all(&three));
    assert_eq!(one.ask("PUT", "/cache/long", &vec![0; (1 << 20) + 1]).0, 413);

    drop(three); // kill -9
    wait_until("its keys are found", || has_all(&one) && has_all(&two));
    wait_until("it is declared dead", || sees(&one, 2) && sees(&two, 2));
    three = Process::start(3, &one.node);
    wait_until("it is back", || [&one, &two, &three].iter().all(|of| sees(of, 3)));
    wait_until("it finds all keys", || has_all(&three));

    // Stop another node right away. No key may be dropped before all its owners have it.
    #[cfg(unix)]
    {
        let mut two = two;
        let pid = rustix::process::Pid::from_child(&two.child.0);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("it runs");
        assert!(two.child.0.wait().expect("a child").success(), "it leaves in good order");
        wait_until("all keys are there", || has_all(&one) && has_all(&three));
    }
}

#[test]
#[cfg(unix)]
fn open_requests_finish_at_sigterm() {
    let mut process = Process::start(1, "");
    let begin = |key| {
        let mut stream = TcpStream::connect(&process.http).expect("it listens");
        let head = "Host: cache\r\nExpect: 100-continue\r\nContent-Length: 5";
        write!(stream, "PUT /cache/{key} HTTP/1.1\r\n{head}\r\n\r\n").expect("sent");
        stream.read_exact(&mut [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()]).expect("it has begun");
        stream
    };
    let requests = Vec::from_iter((0..12).map(begin));
    let _idle = TcpStream::connect(&process.http).expect("it listens");

    let pid = rustix::process::Pid::from_child(&process.child.0);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("it runs");
    wait_until("it is leaving", || process.ask("GET", "/ready", b"").0 == 503);
    for mut stream in requests {
        stream.write_all(b"value").expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("received");
        assert!(answer.starts_with("HTTP/1.1 201"), "{answer}");
    }
    assert!(process.child.0.wait().expect("a child").success());
}

#[tokio::test]
async fn variables_that_look_like_floats_keep_their_values() {
    let id = 12_345_678_901_234_567_891;
    let process = Process::start_in("1.10", id, "");
    let guest = chinwag::tokio::Guest::builder([process.node.clone()]).cluster("1.10");
    let guest = guest.connect().await.expect("the cluster has this name");
    assert_eq!(guest.members().members()[0].id.get(), id);
}

/// Starts `shards` with these bytes as its settings file, and returns its first line on stderr.
fn first_line(settings: &[u8], variables: &[(&str, &str)]) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("node.toml"), settings).expect("written");
    let mut command = Command::new(env!("CARGO_BIN_EXE_chinwag-shards"));
    command.arg(folder.path().join("node")).env("SHARDS_SEEDS", "");
    command.envs([("SHARDS_LISTEN", "127.0.0.1:0"), ("SHARDS_HTTP", "127.0.0.1:0")]);
    command.envs(variables.iter().copied());
    let mut child = KillOnDrop::spawn(command.stderr(Stdio::piped()));
    let stderr = BufReader::new(child.0.stderr.take().expect("piped"));
    stderr.lines().next().expect("a line").expect("text")
}

#[test]
fn settings_in_utf_16_are_read_only_with_a_mark_and_unmixed() {
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let bytes = Vec::from_iter(format!("\u{feff}{SETTINGS}").encode_utf16().flat_map(order));
        let line = first_line(&bytes, &[]);
        assert!(line.starts_with("node 1 is at"), "{line}");

        let line = first_line(&bytes[2..], &[]);
        assert!(line.contains("save it as UTF-8"), "{line}");

        for mixed in [[b"# UTF-8\n", &bytes[..]], [&bytes, b"a = 1\n"], [&bytes, b"a = 12\n"]] {
            let line = first_line(&mixed.concat(), &[]);
            assert!(line.contains("cannot read"), "{line}");
        }
    }
}

#[test]
fn a_cluster_name_in_latin_1_gets_a_warning() {
    let (before, after) = SETTINGS.split_once("cluster = \"").expect("it names the cluster");
    let line =
        first_line(&[before.as_bytes(), b"cluster = \"\xe9", after.as_bytes()].concat(), &[]);
    assert!(line.contains("could not be decoded"), "{line}");
}

#[test]
fn mistyped_settings_are_named() {
    for (variable, words) in [
        (("SHARDS_MEMBERSHIP__CLUSTER", "shop "), "has white space"),
        (("SHARDS_SEEDS", "\"127.0.0.1:1"), "stray quote"),
        (("SHARDS_SEEDS", "127.0.0.1:1'"), "stray quote"),
    ] {
        let line = first_line(SETTINGS.as_bytes(), &[variable]);
        assert!(line.contains(words), "{line}");
    }
}
