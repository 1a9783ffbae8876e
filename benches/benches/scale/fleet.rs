//! [`Fleet`]: the members' processes, and their reports.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it measures real time")]

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::member::Report;
use crate::{Failure, WAIT_MAX};

/// The number of calm seconds in a row that end a disturbance.
const CALM_SECONDS: u32 = 3;

/// The processes, in the order of their ids from 1. Dropping the fleet kills them.
pub(crate) struct Fleet {
    processes: Vec<Child>,
    /// The number of members that should be live. They are the first processes.
    live: usize,
    /// The time of the last change of `live`.
    changed_at: Instant,
    reports: Receiver<(Instant, Report)>,
    seed: Option<SocketAddr>,
    /// The times at which members have seen that change.
    seen_at: Vec<Instant>,
    sent: Vec<u64>,
    falsely_dead: BTreeSet<u64>,
}

impl Fleet {
    pub(crate) fn start(members: usize, has_extensions: bool) -> Result<Self, Failure> {
        let ((reader, writer), (sender, reports)) = (std::io::pipe()?, mpsc::channel());
        thread::spawn(move || {
            for line in BufReader::new(reader).lines().map_while(Result::ok) {
                let report = serde_json::from_str(&line).expect("members write only reports");
                _ = sender.send((Instant::now(), report));
            }
        });
        let (processes, seed, seen_at, sent, falsely_dead) = Default::default();
        let (live, changed_at) = (members, Instant::now());
        let mut fleet =
            Self { processes, live, changed_at, reports, seed, seen_at, sent, falsely_dead };
        for id in 1..=members {
            let mut command = Command::new(std::env::current_exe()?);
            command.args([format!("--id={id}"), format!("--members={members}")]);
            command.args(fleet.seed.map(|seed| format!("--seed={seed}")));
            command.args(has_extensions.then_some("--extensions"));
            fleet.processes.push(command.stdout(writer.try_clone()?).spawn()?);
            if !fleet.listen(changed_at + WAIT_MAX, |fleet| fleet.seed.is_some())? {
                return Err("the first member does not start".into());
            }
        }
        Ok(fleet)
    }

    /// Gives the processes the nice values below `count`, in turn.
    pub(crate) fn spread_priorities(&self, count: usize) -> Result<(), Failure> {
        (1..count.min(self.live)).try_for_each(|nice| {
            run_on("renice", &nice.to_string(), self.processes[nice..].iter().step_by(count))
        })
    }

    pub(crate) fn kill_last(&mut self) {
        self.set_live(self.live - 1);
        _ = self.processes[self.live].kill();
    }

    /// Lets all members beyond the first `live` leave at once.
    pub(crate) fn shrink_to(&mut self, live: usize) -> Result<(), Failure> {
        let leavers = live..self.live;
        self.set_live(live);
        run_on("kill", "-TERM", &self.processes[leavers])
    }

    /// Returns the seconds from the last change until every member has seen it.
    pub(crate) fn agreement(&mut self) -> Result<f64, Failure> {
        let agree = self.listen(self.changed_at + WAIT_MAX, |it| it.seen_at.len() >= it.live)?;
        let last = self.seen_at.last().filter(|_| agree);
        Ok(last.map_or(WAIT_MAX, |at| *at - self.changed_at).as_secs_f64())
    }

    /// Returns the seconds from the last change until the members need little more than `idle`
    /// cores.
    pub(crate) fn calm(&mut self, idle: f64) -> Result<f64, Failure> {
        let calm_max = idle.midpoint(thread::available_parallelism()?.get() as f64).min(1.5 * idle);
        // On a saturated host, sending the signals can take seconds.
        let (mut busy_for, mut calm_seconds) = (self.changed_at.elapsed(), 0);
        while calm_seconds < CALM_SECONDS && busy_for < WAIT_MAX {
            calm_seconds += 1;
            if self.cores_during(Duration::from_secs(1))? > calm_max {
                (busy_for, calm_seconds) = (self.changed_at.elapsed(), 0);
            }
        }
        Ok(busy_for.min(WAIT_MAX).as_secs_f64())
    }

    /// Waits for `time`, and returns the cores that the processes have used meanwhile.
    pub(crate) fn cores_during(&mut self, time: Duration) -> Result<f64, Failure> {
        let cpu_nanos = |process: &Child| {
            let line = fs::read_to_string(format!("/proc/{}/schedstat", process.id()))?;
            Ok(line.split(' ').next().unwrap_or_default().parse()?)
        };
        let (began, before) = (Instant::now(), self.sum(cpu_nanos)?);
        self.listen(began + time, |_| false)?;
        let time = began.elapsed();
        Ok((self.sum(cpu_nanos)? - before) / time.as_nanos() as f64)
    }

    /// Returns the mean number of open file descriptors.
    pub(crate) fn descriptors(&self) -> Result<f64, Failure> {
        let open = |it: &Child| Ok(fs::read_dir(format!("/proc/{}/fd", it.id()))?.count() as f64);
        Ok(self.sum(open)? / self.live as f64)
    }

    /// Returns the mean number of bytes that a member's membership has sent so far. Leaves out the
    /// members that are too starved to report.
    pub(crate) fn bytes_sent(&mut self) -> Result<f64, Failure> {
        self.sent.clear();
        run_on("kill", "-USR1", &self.processes[..self.live])?;
        self.listen(Instant::now() + WAIT_MAX, |it| it.sent.len() == it.live)?;
        match self.sent.len() {
            0 => Err("no member reports its traffic".into()),
            count => Ok(self.sent.iter().sum::<u64>() as f64 / count as f64),
        }
    }

    pub(crate) fn false_deaths(&self) -> usize {
        self.falsely_dead.len()
    }

    fn set_live(&mut self, live: usize) {
        (self.live, self.changed_at, self.seen_at) = (live, Instant::now(), Vec::new());
    }

    /// Sums over all processes. Those that have ended stay in `/proc` until the fleet is dropped.
    fn sum(&self, of: impl Fn(&Child) -> Result<f64, Failure>) -> Result<f64, Failure> {
        self.processes.iter().map(of).sum()
    }

    /// Records reports until `is_done`, but not beyond `until`. Returns whether it is done.
    fn listen(&mut self, until: Instant, is_done: fn(&Self) -> bool) -> Result<bool, Failure> {
        while !is_done(self) {
            match self.reports.recv_timeout(until - Instant::now()) {
                Ok((_, Report::Listens(addr))) => self.seed = self.seed.or(Some(addr)),
                Ok((at, Report::Sees(live))) => {
                    self.seen_at.extend((live == self.live).then_some(at));
                }
                Ok((_, Report::Died(id))) => {
                    self.falsely_dead.extend((id <= self.live as u64).then_some(id));
                }
                Ok((_, Report::Sent(bytes))) => self.sent.push(bytes),
                Err(RecvTimeoutError::Timeout) => return Ok(false),
                Err(RecvTimeoutError::Disconnected) => return Err("all members have ended".into()),
            }
        }
        Ok(true)
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.processes.iter_mut().for_each(|process| _ = process.kill());
        self.processes.iter_mut().for_each(|process| _ = process.wait());
    }
}

/// Runs `program` with `argument` and the ids of `processes`.
fn run_on<'a>(
    program: &str,
    argument: &str,
    processes: impl IntoIterator<Item = &'a Child>,
) -> Result<(), Failure> {
    let ids = processes.into_iter().map(|process| process.id().to_string());
    let status = Command::new(program).arg(argument).args(ids).stdout(Stdio::null()).status()?;
    if status.success() { Ok(()) } else { Err(format!("`{program} {argument}`: {status}").into()) }
}
