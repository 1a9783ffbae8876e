//! The promises of the queues. The models check the order in every run.

use std::time::Duration;

use chinwag::protocol::rng::Rng;
use chinwag::protocol::time::Instant;

use super::callers::{Queues, Write, run, run_while};
use super::search::{Breach, Excuse, search};
use super::store;
use super::workload::{Client, Cluster, Part, Pattern, Workload, pick, pick_millis};

/// The most writes of an overload. It bounds the time of one seed.
const WRITES_MAX: u32 = 20_000;
/// The time after an overload or a stall by which all must be normal.
const RECOVERY: Duration = Duration::from_secs(10);

#[test]
#[ignore = "slow"]
fn no_write_fails_that_the_reference_finishes_in_half_its_timeout() {
    search(0..150, |rng| {
        let workload = easy_workload(rng);
        let cluster = workload.cluster;
        let mut failed = run(&workload, Queues::Real);
        failed.retain(|it| it.took.is_none() && it.client.is_patient(cluster));
        let first = failed.first()?;
        let what = format!(
            "harm: {} writes fail, from client {} at {:?}",
            failed.len(),
            first.client_number,
            first.called_at
        );
        let is_stalled = failed.iter().all(|it| meets_long_stall(it, cluster));
        let is_hasty = failed.iter().all(|it| it.client.timeout <= Duration::from_millis(300));
        let excuse = if is_stalled {
            Some(Excuse::LongStall)
        } else if is_hasty && has_full_link(&workload) {
            Some(Excuse::FullLink)
        } else if failed.iter().all(|it| is_beside_long_job(it, &workload)) {
            Some(Excuse::LongJob)
        } else if has_slow_store(cluster) {
            Some(Excuse::SlowStore)
        } else {
            None
        };
        Some(Breach { what, excuse, workload })
    });
}

/// Returns a workload whose patient callers the reference serves within half their timeouts.
fn easy_workload(rng: &mut Rng) -> Workload {
    loop {
        let workload = Workload::mixed(rng);
        let is_patient = |client: &Client| client.is_patient(workload.cluster);
        let is_in_time = |it: &Write| {
            it.took.is_some_and(|took| took <= it.client.timeout / 2) || !is_patient(it.client)
        };
        if workload.clients.iter().any(is_patient)
            && run_while(&workload, Queues::Reference, &is_in_time).is_some()
        {
            return workload;
        }
    }
}

fn meets_long_stall(write: &Write, cluster: Cluster) -> bool {
    let called = Duration::from_nanos(write.called_at.as_nanos());
    let timeout = write.client.timeout;
    let overlaps = called < cluster.stall_at + cluster.stall && cluster.stall_at < called + timeout;
    let timeout = if cluster.part == Part::Store { timeout.min(store::TIMEOUT) } else { timeout };
    overlaps && cluster.stall > timeout / 2
}

fn is_beside_long_job(write: &Write, workload: &Workload) -> bool {
    let called = Duration::from_nanos(write.called_at.as_nanos());
    workload.clients.iter().any(|job| {
        job.start > write.client.start
            && job.start.abs_diff(called) < Duration::from_millis(250)
            && job.cost * job.count >= write.client.timeout / 2
    })
}

fn has_full_link(workload: &Workload) -> bool {
    workload.clients.iter().any(|client| match client.pattern {
        Pattern::Stream(interval) => workload.cluster.link_time(client.size) > interval * 4 / 5,
        _ => false,
    })
}

fn has_slow_store(cluster: Cluster) -> bool {
    let has_slow_keys = cluster.key_cost >= Duration::from_millis(2);
    let has_slow_syncs = cluster.sync >= Duration::from_millis(400) || !cluster.stall.is_zero();
    cluster.part == Part::Store && has_slow_keys && has_slow_syncs
}

/// A burst fits if the reference needs four fifths of its timeout. A store that has just started
/// also has four syncs to measure its disk.
#[test]
#[ignore = "slow"]
fn a_lone_burst_that_fits_its_deadline_succeeds_whole() {
    search(0..100, |rng| {
        let (mut workload, took) = burst(rng);
        let cluster = workload.cluster;
        let measuring = if cluster.part == Part::Store { 4 * cluster.sync } else { Duration::ZERO };
        workload.clients[0].timeout = (took * 5 / 4 + measuring).max(patience_min(cluster));
        let failed = run(&workload, Queues::Real).iter().filter(|it| it.took.is_none()).count();
        if failed == 0 {
            return None;
        }
        let what = format!("burst: {failed} writes fail");
        Some(Breach { what, excuse: None, workload })
    });
}

/// Returns a burst that succeeds in the reference, and its time there.
fn burst(rng: &mut Rng) -> (Workload, Duration) {
    loop {
        let cluster = Cluster::draw(rng);
        let count = pick(rng, &[10, 100, 500, 1_500]);
        let clients = vec![Client { count, ..Client::draw(rng, cluster) }];
        let workload = Workload { cluster, clients };
        let writes = run_while(&workload, Queues::Reference, &|it| it.took.is_some());
        if let Some(took) = writes.iter().flatten().filter_map(|it| it.took).max() {
            return (workload, took);
        }
    }
}

#[test]
#[ignore = "slow"]
fn an_overload_leaves_most_of_the_capacity_useful_and_then_ends() {
    search(0..20, |rng| {
        let (workload, duration) = overload(rng);
        let cluster = workload.cluster;
        let client = workload.clients[0];
        let mut writes = run(&workload, Queues::Real);
        let afterwards = writes.pop().expect("the last client has one write").took;
        let successes: u32 = writes.iter().map(|it| u32::from(it.took.is_some())).sum();
        let share = (cluster.interval(client) * successes).div_duration_f64(duration);
        if afterwards.is_none_or(|took| took > 2 * cluster.unloaded(client)) {
            let what = format!("afterwards: a write takes {afterwards:?}");
            return Some(Breach { what, excuse: None, workload });
        }
        if share > 0.7 {
            return None;
        }
        let what = format!("use: {share:.2} of the capacity");
        Some(Breach { what, excuse: None, workload })
    });
}

/// Returns a stream of one to four times the capacity, and its duration. One more write follows
/// 10 s after the stream's last caller has left.
fn overload(rng: &mut Rng) -> (Workload, Duration) {
    loop {
        let cluster = Cluster::draw(rng);
        let single = Client::draw(rng, cluster);
        let patience = pick_millis(rng, &[0, 500, 2_000, 5_000, 10_000]);
        let patience = patience.max(10 * cluster.unloaded(single)).max(patience_min(cluster));
        let duration = (12 * patience).max(Duration::from_secs(10));
        let percent = pick(rng, &[100, 105, 120, 150, 200, 400]);
        let interval = cluster.interval(single) * 100 / percent;
        let count = u32::try_from(duration.as_nanos() / interval.as_nanos()).unwrap_or(u32::MAX);
        let mut stream = Client { pattern: Pattern::Stream(interval), count, ..single };
        if rng.below(2) == 0 {
            stream.timeout = patience;
        } else {
            stream.timeout = (2 * patience).max(Duration::from_secs(10));
            stream.drops_after = Some(patience);
        }
        let later = Client { start: duration + patience + RECOVERY, ..single };
        if count <= WRITES_MAX {
            return (Workload { cluster, clients: vec![stream, later] }, duration);
        }
    }
}

#[test]
#[ignore = "slow"]
fn raft_is_normal_10_s_after_a_stall_that_has_failed_writes() {
    search(0..40, |rng| {
        let workload = stalled_stream(rng);
        let cluster = workload.cluster;
        let normal_at = Instant::ZERO + cluster.stall_at + cluster.stall + RECOVERY;
        let mut failed = run(&workload, Queues::Real);
        failed.retain(|write| write.took.is_none() && write.called_at >= normal_at);
        let what = format!("stall: writes still fail at {:?}", failed.last()?.called_at);
        Some(Breach { what, excuse: None, workload })
    });
}

/// Returns a stream of up to half of Raft's capacity, with a stall that outlasts its timeout.
fn stalled_stream(rng: &mut Rng) -> Workload {
    loop {
        let mut cluster = Cluster::draw(rng);
        let single = Client::draw(rng, cluster);
        let timeout = pick_millis(rng, &[500, 2_000, 5_000]);
        cluster.stall_at = pick_millis(rng, &[0, 1_000, 5_000]);
        cluster.stall = timeout + pick_millis(rng, &[1_000, 5_000]);
        let interval = (2 * cluster.interval(single)).max(pick_millis(rng, &[5, 10, 100]));
        let duration = cluster.stall_at + cluster.stall + RECOVERY + timeout;
        let count = u32::try_from(duration.as_nanos() / interval.as_nanos()).expect("few");
        let stream = Client { pattern: Pattern::Stream(interval), count, timeout, ..single };
        if cluster.part != Part::Store && timeout >= 10 * cluster.unloaded(single) {
            return Workload { cluster, clients: vec![stream] };
        }
    }
}

/// Returns the time that the guide asks each caller to wait.
fn patience_min(cluster: Cluster) -> Duration {
    if cluster.part == Part::Store { Duration::from_secs(2) } else { Duration::ZERO }
}
