//! Clusters of agent processes. Tests wait for conditions, with a timeout that is long enough for a
//! busy host.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use chinwag_agent::process::{Agent, Program};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::time::timeout;

pub(crate) const PATIENCE: Duration = Duration::from_mins(1);
pub(crate) const ANY_PORT: &str = "127.0.0.1:0";
/// The path of the agent.
pub(crate) const AGENT: &str = env!("CARGO_BIN_EXE_chinwag-agent");

pub(crate) fn program() -> Program {
    Program::at(AGENT)
}

/// Binds one loopback port for both TCP and UDP. The port is below the ephemeral range, so the
/// system gives it to no other test after either socket is dropped.
pub(crate) fn bind_fixed_port() -> (TcpListener, UdpSocket) {
    static NEXT: AtomicU16 = AtomicU16::new(0);

    // Concurrent test runs start at different ports.
    let offset = u16::try_from(std::process::id() % 600 * 17).expect("below 10,200");
    loop {
        let port = 20_000 + (offset + NEXT.fetch_add(1, Ordering::Relaxed)) % 12_000;
        let addr = (Ipv4Addr::LOCALHOST, port);
        if let (Ok(listener), Ok(udp)) = (TcpListener::bind(addr), UdpSocket::bind(addr)) {
            return (listener, udp);
        }
    }
}

/// Returns the result of `future`. Panics if it fails or takes longer than `PATIENCE`.
pub(crate) async fn within<T>(what: &str, future: impl Future<Output = io::Result<T>>) -> T {
    let ended = timeout(PATIENCE, future).await.unwrap_or_else(|_| panic!("not in time: {what}"));
    ended.unwrap_or_else(|error| panic!("{what}: {error}"))
}

pub(crate) async fn ask(agent: &mut Agent, command: &str) -> Value {
    within(command, agent.ask(command)).await
}

pub(crate) fn signal(agent: &Agent, signal: Signal) {
    let pid = agent.pid().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)).expect("it runs");
    kill_process(pid, signal).expect("it is ours");
}

/// The agents of one test. Their events are printed if the test fails.
pub(crate) struct Cluster {
    agents: Vec<Agent>,
    /// The arguments that every agent gets.
    args: &'static [&'static str],
}

impl Cluster {
    /// Agents 1 to `count`, all of which have joined through the first.
    pub(crate) async fn of(count: u64) -> Self {
        Self::empty().filled(count).await
    }

    /// Like [`Cluster::of`], but an agent may pause for 8 s without being declared dead. Use it in
    /// tests that do not wait for a death.
    pub(crate) async fn patient(count: u64) -> Self {
        Self { agents: Vec::new(), args: &["--preset", "lan"] }.filled(count).await
    }

    async fn filled(mut self, count: u64) -> Self {
        for id in 1..=count {
            let seed = self.first().map(|agent| agent.addr().to_owned());
            self.start(id, ANY_PORT, seed.as_slice()).await;
        }
        self.converges().await;
        self
    }

    pub(crate) fn empty() -> Self {
        Self { agents: Vec::new(), args: &[] }
    }

    pub(crate) async fn start(&mut self, id: u64, listen: &str, seeds: &[String]) -> &mut Agent {
        self.start_with(id, listen, seeds, &[]).await
    }

    pub(crate) async fn start_with(
        &mut self,
        id: u64,
        listen: &str,
        seeds: &[String],
        more: &[&str],
    ) -> &mut Agent {
        let seeds: Vec<_> = seeds.iter().map(String::as_str).collect();
        self.start_as(&program(), id, listen, seeds.as_slice(), more).await
    }

    /// Starts an agent with a custom `program`.
    pub(crate) async fn start_as(
        &mut self,
        program: &Program,
        id: u64,
        listen: &str,
        seeds: &[&str],
        more: &[&str],
    ) -> &mut Agent {
        let more = [self.args, more].concat();
        let agent = within("it listens", Agent::start(program, id, listen, seeds, &more)).await;
        self.push(agent)
    }

    /// Removes the agent at `index` and returns it.
    pub(crate) fn take(&mut self, index: usize) -> Agent {
        self.agents.remove(index)
    }

    pub(crate) fn push(&mut self, agent: Agent) -> &mut Agent {
        self.agents.push(agent);
        self.agents.last_mut().expect("it was pushed")
    }

    /// Waits until each agent's events and its answer to `members` both show exactly the other
    /// agents, with their current epochs. While a view changes, the answer can overtake events.
    pub(crate) async fn converges(&mut self) {
        let runs: BTreeMap<_, _> = self.iter().map(|agent| (agent.id(), agent.epoch())).collect();
        for agent in &mut self.agents {
            let mut others = runs.clone();
            others.remove(&agent.id());
            let converged = async {
                loop {
                    agent.until(|events| fold(events) == others).await?;
                    let answer = agent.ask("members").await?;
                    let members = answer["members"].as_array().into_iter().flatten();
                    let listed: BTreeMap<_, _> = members.filter_map(run).collect();
                    if listed == others && fold(agent.events()) == others {
                        return Ok(());
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            within("its events and `members` show all others", converged).await;
        }
    }

    /// Waits until no agent suspects anybody.
    pub(crate) async fn calms_down(&mut self) {
        let others = self.len() - 1;
        for agent in &mut self.agents {
            let calm = async {
                loop {
                    let answer = agent.ask("members").await?;
                    let members = answer["members"].as_array().into_iter().flatten();
                    if members.filter(|member| member["state"] == "alive").count() == others {
                        return Ok(());
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            within("nobody is suspected", calm).await;
        }
    }

    /// Waits for `time`, then checks that only members in `dead` were reported dead.
    pub(crate) async fn stay_without_deaths_but_of(&mut self, dead: &[u64], time: Duration) {
        tokio::time::sleep(time).await;
        for agent in &mut self.agents {
            // Waiting for a reply also reads all earlier events.
            ask(agent, "now").await;
            let mut deaths = agent.events().iter().filter(|event| event["event"] == "died");
            let wrong = deaths.find(|event| !dead.iter().any(|&id| event["id"] == id));
            assert_eq!(wrong, None, "agent {}", agent.id());
        }
    }

    /// Kills and removes the agents `ids`. Signals all of them before waiting for any.
    pub(crate) async fn kill(&mut self, ids: &[u64]) {
        let (mut killed, left): (Vec<_>, Vec<_>) = std::mem::take(&mut self.agents)
            .into_iter()
            .partition(|agent| ids.contains(&agent.id()));
        self.agents = left;
        for agent in &killed {
            signal(agent, Signal::KILL);
        }
        for agent in &mut killed {
            within("it is killed", agent.kill()).await;
        }
    }
}

impl Deref for Cluster {
    type Target = [Agent];

    fn deref(&self) -> &[Agent] {
        &self.agents
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut [Agent] {
        &mut self.agents
    }
}

impl Drop for Cluster {
    #[expect(clippy::print_stdout, reason = "the test's own output, shown if it fails")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            for agent in &self.agents {
                println!("agent {}:", agent.id());
                agent.events().iter().for_each(|event| println!("  {event}"));
            }
        }
    }
}

/// Replays `events` and returns the ids and epochs of the remaining members.
pub(crate) fn fold(events: &[Value]) -> BTreeMap<u64, u64> {
    let mut view = BTreeMap::new();
    for event in events {
        let Some((id, epoch)) = run(event) else { continue };
        match event["event"].as_str() {
            Some("joined" | "suspected" | "recovered" | "updated") => _ = view.insert(id, epoch),
            Some("died" | "left") => _ = view.remove(&id),
            _ => {}
        }
    }
    view
}

fn run(of: &Value) -> Option<(u64, u64)> {
    Some((of["id"].as_u64()?, of["epoch"].as_u64()?))
}

/// Reports a skipped check, bypassing the test harness's output capture. `.ci/run` looks for these
/// lines.
pub(crate) fn skipped(why: &str) {
    use std::io::Write as _;
    writeln!(std::io::stderr(), "skipped: {why}").expect("stderr is open");
}
