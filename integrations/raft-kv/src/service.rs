//! [`Kv`]: the service that clients call. Only the leader answers.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;

use chinwag::{Cbor, Code, Node, Status, message, service};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::{Config, Raft, ReadPolicy, SnapshotPolicy};

use crate::storage::Storage;
use crate::types::{Command, Types};

/// Returns openraft's settings for this example: election timeouts of 1 to 2 s, and a short log.
pub fn config() -> Config {
    Config {
        heartbeat_interval: 100,
        election_timeout_min: 1_000,
        election_timeout_max: 2_000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(100),
        max_in_snapshot_log_to_keep: 100,
        ..Config::default()
    }
}

/// One replica.
#[derive(Clone)]
pub struct Kv {
    /// Its member of the Raft group.
    pub raft: Raft<Types, Storage>,
    storage: Storage,
}

impl Kv {
    /// Starts a replica on `node`. Every replica of a new group names the same `voters`.
    ///
    /// # Errors
    /// openraft did not start, or `node` is not one of the voters.
    pub async fn start(
        node: &Node,
        voters: BTreeSet<u64>,
        config: Config,
        storage: Storage,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let raft = chinwag_openraft::start(node, config, storage.clone(), storage.clone()).await?;
        match node.runtime().scope(raft.initialize(voters)).await {
            // The group exists already.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(error.into()),
        }
        let replica = Self { raft, storage };
        node.add_service(replica.clone())?;
        Ok(replica)
    }

    fn not_leader(&self) -> NotLeader {
        NotLeader { leader: self.raft.server_metrics().borrow_watched().current_leader }
    }
}

#[service(name = "kv")]
impl Kv {
    /// Writes a key, and returns its earlier value. After an error other than `NotLeader` the write
    /// may still take effect.
    #[method(name = "write", error = NotLeader)]
    pub async fn write(&self, command: Cbor<Command>) -> Result<Cbor<Option<String>>, Status> {
        if !self.raft.is_leader() {
            return Err(self.not_leader().into());
        }
        let written = self.raft.client_write(command.into_inner()).await;
        Ok(written.map_err(|error| Status::new(Code::Internal, error.to_string()))?.data.into())
    }

    /// Reads a key. The answer has every write that ended before the read began.
    #[method(name = "read", error = NotLeader, idempotent)]
    pub async fn read(&self, key: Cbor<String>) -> Result<Cbor<Option<String>>, NotLeader> {
        // A majority confirms that this replica still leads. A lease would not be safe.
        self.raft
            .ensure_linearizable(ReadPolicy::ReadIndex)
            .await
            .map_err(|_| self.not_leader())?;
        Ok(self.storage.get(&key).into())
    }
}

/// The replica did nothing, because it does not lead.
#[message(app_error = "not leader")]
pub struct NotLeader {
    /// The replica that it takes for the leader.
    pub leader: Option<u64>,
}

impl fmt::Display for NotLeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this replica is not a leader with a majority")
    }
}
