//! The log, the service around it, and the story that tests both.

use std::io::{self, BufWriter, Read as _, Write as _};
use std::sync::{Arc, Mutex};

use chinwag::protocol::rng::mix;
use chinwag::{Code, Node, Status, View, message, service};
use chinwag_sim::disk::{Disk, File};
use chinwag_sim::fault::HostFault;
use chinwag_sim::{World, millis, secs};

/// The step of a write after which an entry is acknowledged. Only `Sync` survives every crash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    Buffer,
    Flush,
    Sync,
}

/// A record is an entry and its checksum, of eight bytes each.
fn record(entry: u64) -> Vec<u8> {
    [entry.to_le_bytes(), mix(!entry).to_le_bytes()].concat()
}

struct Log {
    file: BufWriter<File>,
    entries: Vec<u64>,
    durability: Durability,
}

impl Log {
    /// Reads the records that are whole, and cuts off what a crash has left after them.
    fn open(disk: &Disk, durability: Durability) -> io::Result<Self> {
        let mut file = disk.append("wal")?;
        file.try_lock()?;
        // Syncing a new file does not save its name.
        disk.sync_dir(".")?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let whole = |found: &[u8]| {
            let entry = u64::from_le_bytes(*found.first_chunk()?);
            (found == record(entry)).then_some(entry)
        };
        let entries: Vec<u64> = bytes.chunks(16).map_while(whole).collect();
        file.set_len(16 * entries.len() as u64)?;
        Ok(Self { file: BufWriter::new(file), entries, durability })
    }

    fn append(&mut self, entry: u64) -> io::Result<()> {
        self.file.write_all(&record(entry))?;
        if self.durability != Durability::Buffer {
            self.file.flush()?;
        }
        if self.durability == Durability::Sync {
            self.file.get_ref().sync_data()?;
        }
        self.entries.push(entry);
        Ok(())
    }
}

struct Wal(Mutex<Log>);

#[message(name = "append")]
struct Append(u64);

#[message(name = "entries", reply = Vec<u64>)]
struct Entries;

#[service(name = "wal")]
impl Wal {
    async fn append(&self, append: View<Append>) -> Result<(), Status> {
        let appended = self.0.lock().expect("no handler panics").append(append.0.to_native());
        appended.map_err(|error| Status::new(Code::Internal, error.to_string()))
    }

    async fn entries(&self, _: View<Entries>) -> Vec<u64> {
        self.0.lock().expect("no handler panics").entries.clone()
    }
}

/// Every way in which a host crashes.
pub(crate) const CRASHES: [HostFault; 3] =
    [HostFault::Kill, HostFault::PowerOff, HostFault::PowerOffInWrite];

/// Host 0 appends entries on host 1, which crashes twice meanwhile, in ways that the seed chooses.
pub(crate) async fn no_acknowledged_entry_is_lost(
    world: World,
    durability: Durability,
    crashes: &[HostFault],
) {
    let own = world.clone();
    let boot = move |node: &Node| -> Result<(), Box<dyn std::error::Error>> {
        let log = Log::open(&own.disk_of(node), durability)?;
        Ok(node.add_service(Wal(Mutex::new(log)))?)
    };
    let nodes = world.cluster(2, boot).await;
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let client = nodes[0].client::<Wal>(nodes[1].id());
    let runtime = nodes[0].runtime();
    let client = client.timeout(secs(1));
    let noted = acknowledged.clone();
    let writer = nodes[0].runtime().spawn(async move {
        for entry in 0..u64::MAX {
            if client.call(&Append(entry)).await.is_ok() {
                noted.lock().expect("no task panics").push(entry);
            }
            runtime.sleep(millis(40)).await;
        }
    });
    for _ in 0..2 {
        let at = world.now() + millis(200 + u64::from(world.choose(500)));
        let crash = crashes[world.choose(crashes.len().try_into().expect("few")) as usize];
        world.at(at).lasting(secs(1)).host_fault(1, crash);
        world.run_for(secs(4)).await;
    }
    writer.abort();
    world.calm().converges_within(secs(60)).await;

    let server = world.node(1).expect("it has started again");
    let kept = server.client::<Wal>(server.id()).call(&Entries).await.expect("it answers");
    let acknowledged = acknowledged.lock().expect("no task panics");
    assert!(!acknowledged.is_empty(), "nothing was tested");
    for entry in acknowledged.iter() {
        assert!(kept.iter().any(|kept| kept == entry), "entry {entry} was acknowledged and lost");
    }
}
