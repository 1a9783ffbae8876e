//! The database. A request is a count and that many ids of runs, which it appends to its log. It
//! answers with the number of jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use chinwag_sim::disk::{Disk, File};
use chinwag_sim::net::{TcpListener, TcpStream};
use chinwag_sim::{Process, millis, secs};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::{Bug, JOB_COUNT, Ledger, Result};

const COPY_LEN: usize = 8;
/// A record has two copies, so that it survives a damaged byte.
const RECORD_LEN: usize = 2 * COPY_LEN;

type Requests = mpsc::UnboundedSender<Request>;

struct Request {
    runs: Vec<u32>,
    stored: oneshot::Sender<()>,
}

pub(super) async fn main(process: Process<()>, ledger: Ledger, bug: Option<Bug>) -> Result<()> {
    let mut log = open(&process.disk(), bug)?;
    if log.size()? > 0 {
        recover(&ledger, bug).await;
    }
    let listener = TcpListener::bind("0.0.0.0:5432").await?;
    let (sender, mut requests) = mpsc::unbounded_channel();
    tokio::spawn(listen(listener, sender, bug));
    process.ready(());
    loop {
        let Request { runs, stored } = tokio::select! {
            request = requests.recv() => request.ok_or("the listener has failed")?,
            () = process.terminated() => return Ok(()),
        };
        match append(&mut log, &runs, bug) {
            Err(error)
                if error.kind() == io::ErrorKind::StorageFull
                    && bug == Some(Bug::IgnoredDiskError) => {}
            result => result?,
        }
        runs.into_iter().for_each(|id| ledger.confirm(id, process.host()));
        _ = stored.send(());
    }
}

async fn listen(listener: TcpListener, requests: Requests, bug: Option<Bug>) {
    let mut locks = BTreeMap::<_, Arc<Mutex<()>>>::new();
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let lock = locks.entry(peer.ip()).or_default().clone();
                tokio::spawn(serve(stream, lock, requests.clone(), bug));
            }
            Err(_) if bug == Some(Bug::AcceptLoopEnds) => return,
            Err(_) => {}
        }
    }
}

/// Serves one connection. `lock` lets each worker send one request at a time.
async fn serve(
    stream: TcpStream,
    lock: Arc<Mutex<()>>,
    requests: Requests,
    bug: Option<Bug>,
) -> Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let count = stream.read_u32().await?;
        let guard = lock.lock().await;
        let mut runs = Vec::new();
        for _ in 0..count {
            let id = timeout(secs(3), stream.read_u32()).await?;
            match (id.as_ref().map_err(io::Error::kind), bug) {
                (Err(io::ErrorKind::ConnectionReset), Some(Bug::LockKept)) => {
                    std::mem::forget(guard);
                    return Ok(());
                }
                (Err(io::ErrorKind::UnexpectedEof), Some(Bug::TrustedCount)) => {
                    panic!("a request is shorter than its count");
                }
                _ => runs.push(id?),
            }
        }
        drop(guard);
        let (stored, is_stored) = oneshot::channel();
        requests.send(Request { runs, stored })?;
        is_stored.await?;
        stream.write_u8(JOB_COUNT).await?;
    }
}

fn open(disk: &Disk, bug: Option<Bug>) -> Result<File> {
    let log = disk.append("runs")?;
    disk.sync_dir(".")?;
    let len = match log.size() {
        Err(_) if bug == Some(Bug::UnreadableAsEmpty) => 0,
        len => len?,
    };
    let torn_len = len % RECORD_LEN as u64;
    if torn_len > 0 && bug == Some(Bug::TornRecord) {
        return Err("the log is damaged".into());
    }
    log.set_len(len - torn_len)?;
    Ok(log)
}

/// Stands for the rebuilding of an index, under a lock that outlives the process.
async fn recover(ledger: &Ledger, bug: Option<Bug>) {
    let was_locked = ledger.is_recovery_locked.swap(true, Relaxed);
    assert!(!was_locked || bug != Some(Bug::InterruptedRecovery), "a recovery is under way");
    sleep(millis(20)).await;
    ledger.is_recovery_locked.store(false, Relaxed);
}

fn append(log: &mut File, runs: &[u32], bug: Option<Bug>) -> io::Result<()> {
    log.write_all(&Vec::from_iter(runs.iter().flat_map(|id| copy(*id).repeat(2))))?;
    if bug == Some(Bug::NoSync) { Ok(()) } else { log.sync_data() }
}

/// Returns the ids in the log. It skips damaged records, which a failed sync can leave anywhere.
pub(super) fn read(disk: &Disk, bug: Option<Bug>) -> io::Result<BTreeSet<u32>> {
    let parse = |found: &[u8]| {
        let id = u32::from_be_bytes(*found.first_chunk()?);
        (found == copy(id)).then_some(id)
    };
    let step = if bug == Some(Bug::OneCopy) { 2 } else { 1 };
    Ok(disk.read("runs")?.chunks(COPY_LEN).step_by(step).filter_map(parse).collect())
}

fn copy(id: u32) -> Vec<u8> {
    [id.to_be_bytes(), (!id).to_be_bytes()].concat()
}
