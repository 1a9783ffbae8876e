//! [`Fleet`]: the changes that an orchestrator makes, and the oracles that watch them.
//!
//! | oracle | requirement |
//! |---|---|
//! | `leave_is_no_death` | no node reports a member dead that has left |
//! | `stays_gone` | a member joins no view more than 2 s after it began to leave |
//! | `view_is_right` | after twice `pause_forgiven`, each node is ready and sees exactly its side |
//! | `cut_off` | by then, a node that is alone on its side of a partition reports `CutOff` |

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::monitoring::Health;
use chinwag::{Builder, Config, Event, Member, Node, Watch};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, millis, secs};

/// How long after its leave begins a member may still join a view. A new node can learn of the
/// member from a seed that does not know of the leave yet.
const NEWS_TAKES: Duration = secs(2);

/// The name of the oracle that failed, and a description of the failure.
#[derive(Debug)]
pub(crate) struct Violation(pub(crate) &'static str, pub(crate) String);

pub(crate) type Verdict = Result<(), Violation>;

/// Panics if an oracle has failed.
#[track_caller]
pub(crate) fn hold(verdict: Verdict) {
    if let Err(Violation(oracle, detail)) = verdict {
        panic!("{oracle}: {detail}");
    }
}

struct Pod {
    node: Node,
    watch: Watch,
    /// The events that are not about a member, such as `datagrams_blocked`.
    notices: Vec<Event>,
}

/// A cluster whose pods come and go. Each new one has a new id and address.
pub(crate) struct Fleet {
    pub(crate) world: World,
    pub(crate) config: Config,
    /// The watched pods, by host. A pod is removed as soon as its leave is scheduled.
    pods: BTreeMap<u32, Pod>,
    /// The addresses that the seed provider returns, like the DNS records of a service.
    service: Arc<Mutex<Vec<SocketAddr>>>,
    unused: std::ops::Range<u32>,
    /// The scheduled start of each leave, by host.
    pub(crate) left: BTreeMap<u32, Duration>,
    /// The hosts on the far side of a split.
    pub(crate) apart: BTreeSet<u32>,
    suspended: BTreeSet<u32>,
    /// The changes made so far, for the failure message.
    history: Vec<String>,
}

fn host_of(member: &Member) -> u32 {
    u32::try_from(member.id.get() - 1).expect("the simulator numbers its nodes from 1")
}

impl Fleet {
    /// Starts `count` pods, with hosts for `spare` more.
    pub(crate) async fn start(world: &World, config: Config, count: u32, spare: u32) -> Self {
        world.spare_hosts(spare as usize);
        let service = Arc::<Mutex<Vec<SocketAddr>>>::default();
        let listed = service.clone();
        let configure = move |builder: Builder<OnRuntime>, _| {
            let listed = listed.clone();
            builder.seed_provider("service", move || {
                std::future::ready(Ok(listed.lock().expect("no panic").clone()))
            })
        };
        let boot = |_: &Node| Ok::<_, std::fmt::Error>(());
        let nodes = world.cluster_with(count as usize, config.clone(), configure, boot).await;
        let mut fleet = Self {
            world: world.clone(),
            config,
            pods: BTreeMap::new(),
            service,
            unused: count..count + spare,
            left: BTreeMap::new(),
            apart: BTreeSet::new(),
            suspended: BTreeSet::new(),
            history: Vec::new(),
        };
        (0..).zip(nodes).for_each(|(host, node)| fleet.adopt(host, node));
        // Wait until the gossip about the initial joins has ended.
        world.run_for(secs(5) + millis(world.choose(1_000).into())).await;
        fleet
    }

    /// Watches `node` from now on, and adds its address to the seeds.
    pub(crate) fn adopt(&mut self, host: u32, node: Node) {
        self.pods.insert(host, Pod { watch: node.watch(), node, notices: Vec::new() });
        self.list();
    }

    /// Stops watching the node on `host`, which goes on running.
    pub(crate) fn ignore(&mut self, host: u32) {
        self.pods.remove(&host);
    }

    fn list(&self) {
        let addrs = self.pods.values().map(|pod| pod.node.advertised_addr());
        *self.service.lock().expect("no panic") = addrs.collect();
    }

    fn note(&mut self, what: &str, hosts: &[u32]) {
        let line = format!("{what} {hosts:?}");
        self.world.note(&line);
        self.history.push(format!("{:.1?}: {line}", self.world.now()));
    }

    pub(crate) fn node(&self, host: u32) -> &Node {
        &self.pods[&host].node
    }

    /// Removes and returns the events of `host` that are not about a member.
    pub(crate) fn take_notices(&mut self, host: u32) -> Vec<Event> {
        std::mem::take(&mut self.pods.get_mut(&host).expect("it runs").notices)
    }

    /// Returns the hosts that run and are not suspended.
    pub(crate) fn awake(&self) -> Vec<u32> {
        self.pods.keys().copied().filter(|host| !self.suspended.contains(host)).collect()
    }

    /// Returns the number of pods that can still be started.
    pub(crate) fn spare(&self) -> usize {
        self.unused.len()
    }

    /// Starts `count` new pods at once.
    pub(crate) async fn scale_out(&mut self, count: usize) {
        let hosts: Vec<u32> = self.unused.by_ref().take(count).collect();
        self.note("start", &hosts);
        for host in hosts {
            let node = self.world.start(host).await;
            self.adopt(host, node);
        }
    }

    /// Schedules a leave for each of these pods, at a random time within `spread`.
    pub(crate) fn scale_in(&mut self, hosts: &[u32], spread: Duration) {
        self.note(&format!("leave within {spread:?}"), hosts);
        for &host in hosts {
            let at = self.world.now() + spread * self.world.choose(100) / 100;
            self.world.at(at).leave(host);
            self.pods.remove(&host);
            self.left.insert(host, at);
        }
        self.list();
    }

    /// Powers these hosts off, so connections to them time out instead of being refused.
    pub(crate) fn vanish(&mut self, hosts: &[u32]) {
        self.note("vanish", hosts);
        for &host in hosts {
            self.world.now_goes_wrong().power_off(host);
            self.pods.remove(&host);
        }
        self.list();
    }

    /// Cuts these hosts off from all others, until [`Fleet::mend`].
    pub(crate) fn split(&mut self, hosts: &[u32]) {
        self.note("split off", hosts);
        let others = (0..self.unused.end).filter(|host| !hosts.contains(host));
        self.world.now_goes_wrong().partition(hosts.iter().copied(), others);
        self.apart.extend(hosts);
    }

    /// Suspends these hosts, until [`Fleet::mend`].
    pub(crate) fn suspend(&mut self, hosts: &[u32]) {
        self.note("suspend", hosts);
        for &node in hosts {
            self.world.now_goes_wrong().fault(Fault::Suspend { node, wall_stops: false });
            self.suspended.insert(node);
        }
    }

    /// Blocks UDP to and from these hosts, or everywhere if there are none, until [`Fleet::mend`].
    pub(crate) fn block_udp(&mut self, hosts: &[u32]) {
        self.note("block UDP", hosts);
        let quality = Quality { no_datagrams: true, ..Quality::default() };
        for (from, to) in [(hosts.to_vec(), Vec::new()), (Vec::new(), hosts.to_vec())] {
            self.world.now_goes_wrong().fault(Fault::Link { from, to, quality });
        }
    }

    /// Ends all splits, suspensions and blocks.
    pub(crate) async fn mend(&mut self) {
        self.note("mend", &[]);
        self.world.calm().lasts(millis(1)).await;
        self.apart.clear();
        self.suspended.clear();
    }

    /// Runs for `time`, and checks every event against `leave_is_no_death` and `stays_gone`.
    pub(crate) async fn run_for(&mut self, time: Duration) -> Verdict {
        let until = self.world.now() + time;
        while let Some(left) = until.checked_sub(self.world.now()).filter(|it| !it.is_zero()) {
            self.world.run_for(left.min(millis(250))).await;
            self.read_events().map_err(|violation| self.with_history(violation))?;
        }
        Ok(())
    }

    /// Waits for twice `pause_forgiven`, and checks every view.
    pub(crate) async fn settle(&mut self) -> Verdict {
        self.run_for(2 * self.config.pause_forgiven).await?;
        self.check_views()
    }

    fn read_events(&mut self) -> Verdict {
        let now = self.world.now();
        for (host, pod) in &mut self.pods {
            while let Some(event) = pod.watch.try_next() {
                let Some(subject) = event.member().map(host_of) else {
                    pod.notices.push(event);
                    continue;
                };
                let oracle = match (&event, self.left.get(&subject)) {
                    (Event::Died(_), Some(_)) => "leave_is_no_death",
                    (Event::Joined(_), Some(&at)) if now > at + NEWS_TAKES => "stays_gone",
                    _ => continue,
                };
                return Err(Violation(oracle, format!("host {host} reports {event:?}")));
            }
        }
        Ok(())
    }

    /// Checks that each awake node is ready and sees exactly the awake nodes on its side of the
    /// partition. A node that can reach none of the other pods must report `CutOff` instead.
    pub(crate) fn check_views(&self) -> Verdict {
        let awake = self.awake();
        for &host in &awake {
            let is_near = |other: &&u32| self.apart.contains(other) == self.apart.contains(&host);
            let near: BTreeSet<u32> =
                awake.iter().filter(is_near).copied().filter(|&other| other != host).collect();
            let (view, health) = (self.node(host).members(), self.node(host).health());
            let seen: BTreeSet<u32> = view.members().iter().map(host_of).collect();
            let is_alone = near.is_empty() && self.pods.len() > 1;
            let (oracle, holds) = if is_alone {
                ("cut_off", health == Health::CutOff)
            } else {
                ("view_is_right", seen == near && health == Health::Ready)
            };
            if !holds {
                let (extra, missing) = (&seen - &near, &near - &seen);
                let detail =
                    format!("host {host} is {health:?}, sees {extra:?}, misses {missing:?}");
                return Err(self.with_history(Violation(oracle, detail)));
            }
        }
        Ok(())
    }

    fn with_history(&self, Violation(oracle, detail): Violation) -> Violation {
        Violation(oracle, format!("{detail}, after\n  {}", self.history.join("\n  ")))
    }
}
