//! Converts the data file of release 0.1.2, which is one CBOR value, into a log.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use chinwag::codec::CborCodec;
use chinwag::messages::Codec;
use chinwag::raft::RedbLog;
use chinwag::raft::bridge::{self, Machine};
use chinwag::raft::openraft::storage::{IOFlushed, RaftLogStorage, RaftStateMachine};
use chinwag::raft::openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, VoteOf};
use raft_kv::Kv;
use serde::{Deserialize, Serialize};

use crate::Result;

type Types = bridge::Types<Kv>;

#[derive(Serialize, Deserialize)]
struct OldFile {
    vote: Option<VoteOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    log: BTreeMap<u64, EntryOf<Types>>,
    snapshot: Option<OldSnapshot>,
}

#[derive(Serialize, Deserialize)]
struct OldSnapshot {
    meta: SnapshotMetaOf<Types>,
    map: BTreeMap<String, String>,
}

/// Replaces the file by a log with the same contents, if it is an old one.
pub(crate) async fn convert(path: &Path) -> Result<()> {
    let Ok::<OldFile, _>(old) = CborCodec::decode(fs::read(path)?.into()) else { return Ok(()) };
    let mut new = path.as_os_str().to_owned();
    new.push(".converted");
    let new = PathBuf::from(new);
    let _usually_missing = fs::remove_file(&new);
    let mut log = RedbLog::open(&new).await?;
    if let Some(OldSnapshot { meta, map }) = old.snapshot {
        let mut machine = Machine::new(Kv::default(), log.clone());
        machine.install_snapshot(&meta, CborCodec::encode(&map)?.into()).await?;
    }
    if let Some(purged) = old.purged {
        RaftLogStorage::<Types>::purge(&mut log, purged).await?;
    }
    if let Some(vote) = old.vote {
        RaftLogStorage::<Types>::save_vote(&mut log, &vote).await?;
    }
    log.append(old.log.into_values(), IOFlushed::<Types>::noop()).await?;
    log.close().await?;
    Ok(fs::rename(new, path)?)
}
