//! The database. A request is a count and that many ids of runs, which it appends to its log. It
//! answers with the number of jobs.

use std::collections::BTreeSet;
use std::io::{self, Write as _};

use chinwag_sim::Process;
use chinwag_sim::disk::{Disk, File};
use chinwag_sim::net::{TcpListener, TcpStream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::sync::{mpsc, oneshot};

use super::{Bug, JOB_COUNT, Ledger, Result};

const RECORD_LEN: usize = 8;

struct Request {
    runs: Vec<u32>,
    stored: oneshot::Sender<()>,
}

pub(super) async fn main(process: Process<()>, ledger: Ledger, bug: Option<Bug>) -> Result<()> {
    let mut log = open(&process.disk(), bug)?;
    let listener = TcpListener::bind("0.0.0.0:5432").await?;
    let (sender, mut requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, sender.clone()));
        }
    });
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

async fn serve(stream: TcpStream, requests: mpsc::UnboundedSender<Request>) -> Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut runs = Vec::new();
        for _ in 0..stream.read_u32().await? {
            runs.push(stream.read_u32().await?);
        }
        let (stored, is_stored) = oneshot::channel();
        requests.send(Request { runs, stored })?;
        is_stored.await?;
        stream.write_u8(JOB_COUNT).await?;
    }
}

fn open(disk: &Disk, bug: Option<Bug>) -> Result<File> {
    let log = disk.append("runs")?;
    disk.sync_dir(".")?;
    let len = log.size()?;
    let torn_len = len % RECORD_LEN as u64;
    if torn_len > 0 && bug == Some(Bug::TornRecord) {
        return Err("the log is damaged".into());
    }
    log.set_len(len - torn_len)?;
    Ok(log)
}

fn append(log: &mut File, runs: &[u32], bug: Option<Bug>) -> io::Result<()> {
    log.write_all(&Vec::from_iter(runs.iter().flat_map(|id| record(*id))))?;
    if bug == Some(Bug::NoSync) { Ok(()) } else { log.sync_data() }
}

/// Returns the ids in the log. It skips damaged records, which a failed sync can leave anywhere.
pub(super) fn read(disk: &Disk) -> io::Result<BTreeSet<u32>> {
    let parse = |found: &[u8]| {
        let id = u32::from_be_bytes(*found.first_chunk()?);
        (found == record(id)).then_some(id)
    };
    Ok(disk.read("runs")?.chunks(RECORD_LEN).filter_map(parse).collect())
}

fn record(id: u32) -> Vec<u8> {
    [id.to_be_bytes(), (!id).to_be_bytes()].concat()
}
