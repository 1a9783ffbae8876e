//! Oracles for suspicions and deaths. They compare each with the member's real state, and accept
//! the death of a running member only if a fault can explain (*excuse*) it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use chinwag_core::membership::{Cause, Config, Event};

use super::{Check, ensure};
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::checker::Oracle;
use crate::fault::{Fault, Timed};

/// The time for which a fault still counts after its end. Its effects can last that long, and
/// overlap with those of another fault.
const LINGERS: Duration = Duration::from_secs(10);

/// The real state of a node's process, whatever other nodes believe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truth {
    /// The process has not started yet, or is gone without a crash or a leave.
    Absent,
    /// The process is running. It may be paused.
    Up,
    /// The process crashed at this virtual time.
    Down(SimTime),
    /// The node left the cluster gracefully.
    Left,
}

/// The times that the cluster took to detect one crash, counted from the crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Detection {
    /// The time until the first node suspected the crashed node.
    pub suspect: Option<Duration>,
    /// The time until the first node declared the crashed node dead.
    pub first: Option<Duration>,
    /// The time until the last node so far declared the crashed node dead.
    pub last: Option<Duration>,
}

/// The oracle that checks declared deaths.
#[derive(Debug, Default)]
pub struct Deaths {
    truth: Vec<Truth>,
    epochs: Vec<u64>,
    touched: Vec<Option<&'static str>>,
    touched_count: usize,
    /// For each node, whether its address was ever taken over, or its host has moved.
    has_lost_address: Vec<bool>,
    /// For each node, the time ranges in which a firewall rejects connections to it.
    rejected: Vec<Vec<Range<SimTime>>>,
    /// For each node, the time ranges in which a fault may make it silent.
    silenced: Vec<Vec<Range<SimTime>>>,
    /// The active or past cuts between two single nodes that do not yet justify a false death,
    /// because other nodes can relay probes. Each entry has the two nodes, the fault's family and
    /// its time range.
    links: Vec<([HostId; 2], &'static str, Range<SimTime>)>,
    /// Whether any fault has begun, however mild. User operations do not count.
    has_faulted: bool,
    detections: Vec<(HostId, Detection)>,
    /// The number of suspicions of running members, counted once per suspecting node.
    pub false_suspicions: u64,
    /// The number of times that a running member was declared dead, counted once per declaring
    /// node.
    pub false_deaths: u64,
    /// `false_deaths`, split by the fault that explains each. The key is usually the first fault
    /// family that affected the member or, if none did, the declaring node.
    pub excused: BTreeMap<&'static str, u64>,
    /// The number of `Recovered` events about running members.
    pub flaps: u64,
}

impl Deaths {
    /// Creates the oracle for `nodes` nodes, none of which has started.
    pub fn new(nodes: usize) -> Self {
        Self {
            truth: vec![Truth::Absent; nodes],
            epochs: vec![0; nodes],
            touched: vec![None; nodes],
            has_lost_address: vec![false; nodes],
            rejected: vec![Vec::new(); nodes],
            silenced: vec![Vec::new(); nodes],
            ..Self::default()
        }
    }

    /// Sets the real state of `node`. For a crash, it also starts to measure the detection times.
    pub fn set_truth(&mut self, node: HostId, truth: Truth) {
        self.truth[node] = truth;
        if matches!(truth, Truth::Down(_)) {
            self.detections.push((node, Detection::default()));
        }
        self.judge_links();
    }

    /// Sets the epoch of the current run (process lifetime) of `node`.
    pub fn epoch(&mut self, node: HostId, epoch: u64) {
        self.epochs[node] = epoch;
    }

    /// Records that a fault begins. If the fault can cause false deaths, the nodes that it affects
    /// are excused for the rest of the simulation, because its effects can outlast it.
    ///
    /// A cut between two single nodes excuses neither while at least four nodes run, and a healthy
    /// one can relay between the two. A fault of a mild plan
    /// ([`Plan::is_mild`](crate::fault::Plan::is_mild)) excuses no node.
    pub fn fault(&mut self, timed: &Timed, is_of_mild_plan: bool) {
        let fault = &timed.fault;
        let during = timed.at..timed.until + LINGERS;
        self.has_faulted |= !fault.is_operation();

        if let Fault::Link { to, quality, .. } = fault
            && quality.opens_refused
        {
            self.reject_connections(&HostId::each(to), &during);
        }
        if is_of_mild_plan || !fault.excuses_deaths() {
            return;
        }

        let family = fault.family();
        if let Some(ends) = ends_of_single_cut(fault) {
            // `judge_links` decides whether this cut excuses its ends.
            self.links.push((ends, family, during));
        } else {
            let affected = self.affected_by(fault);
            self.touch(affected, family, &during);
        }
        self.judge_links();
    }

    /// Records that a firewall rejects connections to the nodes `to`. An empty list means all.
    fn reject_connections(&mut self, to: &[HostId], during: &Range<SimTime>) {
        for (node, rejected) in HostId::all(self.rejected.len()).zip(&mut self.rejected) {
            if to.is_empty() || to.contains(&node) {
                rejected.push(during.clone());
            }
        }
    }

    /// Returns the nodes that `fault` affects.
    fn affected_by(&self, fault: &Fault) -> Vec<HostId> {
        match fault {
            // An empty side of a link means all nodes.
            Fault::Link { from, to, .. } if from.is_empty() || to.is_empty() => {
                HostId::all(self.truth.len()).collect()
            }
            Fault::Link { from, to, .. }
            | Fault::Cut { from, to, .. }
            | Fault::Flap { from, to, .. } => [HostId::each(from), HostId::each(to)].concat(),
            other => other.host().into_iter().collect(),
        }
    }

    /// Records that a host starts late. It is no member before that, so this alone excuses nothing.
    /// But any node may be waiting for it as a seed, and so cannot relay probes around a cut.
    pub(crate) fn late_start(&mut self, timed: &Timed) {
        let during = timed.at..timed.until + LINGERS;
        for silenced in &mut self.silenced {
            silenced.push(during.clone());
        }
        self.judge_links();
    }

    /// Finds the cuts in `links` that can cause a false death: those without a relay, or all of
    /// them if fewer than four nodes run. Marks their ends as affected by a fault, so that their
    /// deaths are accepted. Runs when a fault begins or a node's state changes.
    fn judge_links(&mut self) {
        if self.links.is_empty() {
            return;
        }

        let are_enough = self.up_count() >= 4;
        let links = self.links.iter().cloned();
        let (harmless, harmful) =
            links.partition(|(ends, _, during)| are_enough && self.has_relay(*ends, during));

        self.links = harmless;
        for (ends, family, during) in harmful {
            self.touch(ends, family, &during);
        }
    }

    /// Returns whether a third node can relay between `ends` in the time range `during`: it runs,
    /// is not silenced, and is cut off from neither end. Without a relay, indirect probes and
    /// refutations may be lost (`docs/protocol.md` §4.3.4, §4.5).
    fn has_relay(&self, ends: [HostId; 2], during: &Range<SimTime>) -> bool {
        let overlaps = |other: &Range<SimTime>| overlap(other, during);
        let is_cut = |one, other| {
            let mut links = self.links.iter();
            links.any(|(cut, _, time)| cut.contains(&one) && cut.contains(&other) && overlaps(time))
        };

        let mut nodes = HostId::all(self.truth.len()).zip(self.truth.iter().zip(&self.silenced));
        nodes.any(|(node, (&truth, silenced))| {
            let is_healthy = truth == Truth::Up && !silenced.iter().any(overlaps);
            is_healthy && ends.iter().all(|&end| end != node && !is_cut(node, end))
        })
    }

    /// Returns the number of running processes.
    fn up_count(&self) -> usize {
        self.truth.iter().filter(|&&truth| truth == Truth::Up).count()
    }

    fn touch(
        &mut self,
        nodes: impl IntoIterator<Item = HostId>,
        family: &'static str,
        during: &Range<SimTime>,
    ) {
        for node in nodes {
            // A test's fault between nodes may name a host that does not exist.
            let Some(silenced) = self.silenced.get_mut(node.index()) else { continue };
            silenced.push(during.clone());
            self.has_lost_address[node] |= matches!(family, "take_over" | "host_moves");

            let touched = &mut self.touched[node];
            self.touched_count += usize::from(touched.is_none());
            touched.get_or_insert(family);
        }
    }

    /// Checks an event that `observer` emits about the run `epoch` of the node with index
    /// `subject`. Deaths are not checked if `forges` is true, that is, if a fault can forge
    /// payloads.
    ///
    /// # Errors
    /// As [`suspected`](Self::suspected) and [`died`](Self::died).
    pub fn event(
        &mut self,
        now: SimTime,
        observer: HostId,
        event: &Event,
        (subject, epoch): (HostId, u64),
        forges: bool,
    ) -> Check {
        match event {
            Event::Suspected(_) => self.suspected(now, observer, subject, epoch),
            Event::Died(member) if !forges => {
                if member.death.as_ref().is_some_and(|death| death.cause == Cause::Refused) {
                    self.refused(observer, subject, epoch)?;
                }
                self.died(now, observer, subject, epoch)
            }
            Event::Recovered(_) => {
                self.recovered(subject);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Records that `observer` suspects the run (process lifetime) `epoch` of `subject`.
    ///
    /// # Errors
    /// `accuracy` if that run is still up, and no fault has begun yet.
    pub fn suspected(
        &mut self,
        now: SimTime,
        observer: HostId,
        subject: HostId,
        epoch: u64,
    ) -> Check {
        match self.truth[subject] {
            Truth::Down(at) => {
                if let Some(detection) = self.detection(subject) {
                    detection.suspect.get_or_insert(now.since(at));
                }
            }
            Truth::Up if self.epochs[subject] == epoch => {
                self.false_suspicions += 1;
                return ensure(self.has_faulted, Oracle::Accuracy, || {
                    format!(
                        "host {observer} suspects host {subject}, and nothing has gone wrong yet"
                    )
                });
            }
            _ => {}
        }
        Ok(())
    }

    /// Records that some node no longer suspects `subject`. Counts a flap if `subject` is running.
    pub fn recovered(&mut self, subject: HostId) {
        self.flaps += u64::from(self.truth[subject] == Truth::Up);
    }

    /// Records that `observer` declares the run (process lifetime) `epoch` of `subject` dead.
    ///
    /// # Errors
    /// `accuracy` if that run is up or has left, and faults have affected neither of the two nodes,
    /// and fewer than two others.
    pub fn died(&mut self, now: SimTime, observer: HostId, subject: HostId, epoch: u64) -> Check {
        let is_run = self.epochs[subject] == epoch;
        match self.truth[subject] {
            Truth::Down(at) => {
                if let Some(detection) = self.detection(subject) {
                    detection.first.get_or_insert(now.since(at));
                    detection.last = Some(now.since(at));
                }
                return Ok(());
            }
            Truth::Up | Truth::Left if is_run => {}
            _ => return Ok(()),
        }

        let excuse = self.excuse(observer, subject);
        if self.truth[subject] == Truth::Up {
            self.false_deaths += 1;
            *self.excused.entry(excuse.unwrap_or("nothing")).or_default() += 1;
        }

        ensure(excuse.is_some(), Oracle::Accuracy, || {
            format!(
                "host {observer} declares host {subject} dead, which is {:?}; \
                 {} nodes were touched by faults",
                self.truth[subject], self.touched_count
            )
        })
    }

    /// Returns the fault that explains why `observer` declares `subject` dead, if there is one.
    fn excuse(&self, observer: HostId, subject: HostId) -> Option<&'static str> {
        if let Some(family) = self.touched[subject].or(self.touched[observer]) {
            return Some(family);
        }
        if self.touched_count > 1 { Some("two others were touched") } else { None }
    }

    /// Checks that `observer` may declare the run `epoch` of `subject` dead on the grounds that its
    /// host refuses connections.
    ///
    /// # Errors
    /// `refusal` if that run is up or has left, except in these cases:
    ///
    /// - The member's address was taken over by another host, or its host has moved.
    /// - The member has left, and a fault at either node may have kept that from `observer`. Its
    ///   process has then ended, so its host does refuse.
    /// - At most two nodes run, so no third can vote that the member lives (`docs/protocol.md`
    ///   §4.15.4).
    /// - Two faults overlap: a firewall rejects connections to the member, and another fault makes
    ///   the member silent, or cuts `observer` off.
    fn refused(&self, observer: HostId, subject: HostId, epoch: u64) -> Check {
        let truth = self.truth[subject];
        let may_miss_leave = self.touched[observer].is_some() || self.touched[subject].is_some();
        let is_gone = !matches!(truth, Truth::Up | Truth::Left)
            || self.epochs[subject] != epoch
            || self.has_lost_address[subject]
            || (truth == Truth::Left && may_miss_leave);

        let looks_gone = self.is_silent_behind_firewall(observer, subject);
        ensure(is_gone || looks_gone || self.up_count() <= 2, Oracle::Refusal, || {
            format!("host {observer} takes host {subject} for ended, which is {truth:?}")
        })
    }

    /// Returns whether a firewall has rejected connections to `subject` while a fault has silenced
    /// it or `observer`.
    fn is_silent_behind_firewall(&self, observer: HostId, subject: HostId) -> bool {
        self.rejected[subject].iter().any(|rejected| {
            let ends = [subject, observer].map(|node| &self.silenced[node]);
            ends.into_iter().flatten().any(|silent| overlap(silent, rejected))
        })
    }

    /// Returns the detection times of each crash, in the order of the crashes.
    pub fn detections(&self) -> impl Iterator<Item = Detection> {
        self.detections.iter().map(|&(_, detection)| detection)
    }

    /// Returns the detection times of the last crash of `subject`.
    fn detection(&mut self, subject: HostId) -> Option<&mut Detection> {
        let (_, detection) = self.detections.iter_mut().rev().find(|(node, _)| *node == subject)?;
        Some(detection)
    }
}

/// Returns the two ends of `fault`, if it is a cut between two single nodes.
fn ends_of_single_cut(fault: &Fault) -> Option<[HostId; 2]> {
    let (Fault::Cut { from, to, .. } | Fault::Flap { from, to, .. }) = fault else { return None };
    let (&[one], &[other]) = (&from[..], &to[..]) else { return None };
    Some([one, other].map(HostId::new))
}

fn overlap(one: &Range<SimTime>, other: &Range<SimTime>) -> bool {
    one.start < other.end && other.start < one.end
}

/// The answered probes that a node needs to leave its second quarantine. No node reaches a third
/// quarantine in a simulation of a minute or two.
const QUARANTINE_PROBES: u32 = 60;

/// Returns the longest time that all views may take to become correct after the last fault ends. In
/// the worst case, these steps happen one after the other:
///
/// - A node starts at the worst awareness score, which lengthens its probe rounds and falls by one
///   per round.
/// - A crashed member is probed within 2n - 1 rounds (§4.3), and its suspicion lasts the maximum
///   time.
/// - Each node retries dead members one at a time, in random order. This is allowed three times as
///   long as trying each member once.
/// - Seeds are retried once in 1.5 intervals, and one table exchange follows.
/// - If quarantine is on, a node in its second quarantine returns after `QUARANTINE_PROBES`
///   answered probes (§4.16.3).
pub fn converges_within(config: &Config, nodes: usize) -> Duration {
    let count = u32::try_from(nodes).unwrap_or(u32::MAX);
    let awareness = u32::from(config.awareness_max);

    let worst_rounds = config.probe_interval * ((awareness + 1) * (awareness + 2) / 2);
    let ring = config.probe_interval * (2 * count.min(64) - 1);
    let suspicion = config.suspicion_min() * config.suspicion_max_mult;
    let reconnect = config.reconnect_interval * 3 * count.min(64);
    let seeds = config.seed_interval * 2 + config.join_retry_max * 2;
    let quarantine_probes = if config.quarantine { QUARANTINE_PROBES } else { 0 };

    worst_rounds
        + ring
        + suspicion
        + reconnect
        + seeds
        + config.sync_interval * 2
        + config.sync_timeout * 2
        + config.probe_interval * quarantine_probes
}
