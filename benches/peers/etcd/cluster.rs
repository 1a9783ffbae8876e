//! [`Cluster`]: three servers of either side, behind one interface.

use std::path::Path;

use chinwag_openraft::Replicated;
use tempfile::TempDir;

use crate::inside::ReadersClient;
use crate::process::Process;
use crate::replica::Shards;
use crate::{Result, etcd, replica};

/// Keys with their new values.
pub(crate) type Pairs = Vec<(String, String)>;

#[derive(Clone, Copy)]
pub(crate) enum Side {
    /// `Replicated`, with a state that shares its unchanged parts with its snapshots.
    CheapCopy,
    /// `Replicated`, with one `BTreeMap` that each snapshot clones.
    FullCopy,
    Etcd,
}

impl Side {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::CheapCopy => "chinwag, cheap copy",
            Self::FullCopy => "chinwag, one map",
            Self::Etcd => "etcd",
        }
    }
}

pub(crate) struct Cluster {
    pub(crate) processes: Vec<Process>,
    /// For each process, a client that writes through it. chinwag's find the leader by themselves.
    pub(crate) clients: Vec<Client>,
    /// For each of chinwag's processes, the readers inside it.
    pub(crate) readers: Vec<ReadersClient>,
    _files: TempDir,
}

impl Cluster {
    pub(crate) async fn start(side: Side, folder: &Path) -> Result<Self> {
        let files = tempfile::tempdir_in(folder)?;
        let (processes, clients, readers) = match side {
            Side::CheapCopy => replica::start(files.path(), 16_384).await?,
            Side::FullCopy => replica::start(files.path(), 1).await?,
            Side::Etcd => {
                let (processes, clients) = etcd::start(files.path()).await?;
                (processes, clients, Vec::new())
            }
        };
        Ok(Self { processes, clients, readers, _files: files })
    }

    /// Returns the position of the leader among the processes.
    pub(crate) async fn leader(&self) -> Result<usize> {
        for (position, client) in self.clients.iter().enumerate() {
            let leads = match client {
                Client::Chinwag(group) => group.report().await?.leader == position as u64 + 1,
                Client::Etcd(member) => member.leads().await?,
            };
            if leads {
                return Ok(position);
            }
        }
        Err("the cluster has no leader".into())
    }
}

#[derive(Clone)]
pub(crate) enum Client {
    Chinwag(Replicated<Shards>),
    Etcd(etcd::Member),
}

impl Client {
    /// Writes all pairs as one entry of the log.
    pub(crate) async fn write(&self, pairs: Pairs) -> Result<()> {
        match self {
            Self::Chinwag(group) => Ok(group.write(pairs).await?),
            Self::Etcd(member) => member.write(pairs).await,
        }
    }

    /// Returns the value of `key` by a linearizable read.
    pub(crate) async fn read(&self, key: String) -> Result<Option<String>> {
        match self {
            Self::Chinwag(group) => Ok(group.read(key).await?),
            Self::Etcd(member) => member.read(key).await,
        }
    }
}
