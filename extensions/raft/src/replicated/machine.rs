//! [`StateMachine`]: the trait that a user implements.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A state in memory that [`Replicated`](crate::Replicated) keeps equal on all replicas.
///
/// Every replica applies the same commands in the same order, and computes the state by itself. So
/// [`apply`](Self::apply) must depend only on the state and the command. It must not use a clock,
/// randomness or the order of a `HashMap`. If it needs the time or a random number, put that into
/// the command.
///
/// From time to time, a replica saves a [`snapshot`](Self::snapshot) of the state. At a restart, it
/// restores the last snapshot, and applies the later commands again. This *replay* would also
/// repeat any side effect of `apply`.
///
/// The methods run one at a time in a task of the node, so they must not block.
///
/// # Panics in your methods
///
/// A panic in `query` fails only that read, and a panic during a backup fails only that backup. Any
/// other panic [stops the replica](crate::Replicated::stopped). A command that panics in `apply`
/// stays in the log, so it stops the replica again at each start, until you correct the program.
///
/// # Encoding
///
/// All five associated types are sent as CBOR, and commands and snapshots are also saved as CBOR.
/// Mark a `Vec<u8>` with `#[serde(with = "serde_bytes")]`. Otherwise serde handles it byte by byte,
/// which is several times slower.
///
/// Some values do not survive the encoding: those that are nested too deeply, such as a tree of 130
/// levels, and a large `u128` inside a tagged enum or a flattened struct. If a snapshot has such a
/// value, the replica keeps its log, and tries again when the next snapshot is due. Until a
/// snapshot encodes, the log grows, and backups and recoveries fail.
///
/// # Changing the program
///
/// A new release of your program must decode the saved commands and snapshots, and must apply each
/// saved command as before. To check this, a replica saves its state as a *witness* when its node
/// leaves. The next start [fails](crate::ReplicaError::OtherProgram) if the replay arrives at a
/// different state. So a snapshot must hold no local data, such as the host's name.
///
/// A killed process saves no witness. After a kill and a rollback, the old program could therefore
/// replay newer commands, and silently skip the fields that it does not know. To make it fail
/// instead, mark your commands with `#[serde(deny_unknown_fields)]`.
///
/// # Adding a variant or a field
///
/// Upgrade all replicas before you use a new variant or field of a command or query. A leader that
/// runs the old program refuses such a request. An upgraded leader accepts the command, but each
/// old follower is then stuck at that command until you upgrade the follower. If most voters are
/// stuck, all writes fail.
///
/// During the rollout, upgraded nodes already send the new field, with its default value. An old
/// replica accepts a field that it does not know in two cases:
///
/// - The field is `None`. So never give a new `Option` a default other than `None`, because the old
///   replica would accept a `None` that differs from the default.
/// - The field has its `#[serde(default)]` value. The sender confirms this by decoding its request
///   without the field, which costs a second round trip.
///
/// The second case needs a default that always encodes to the same bytes. A `HashSet` of several
/// elements does not, because its order varies, so old replicas refuse it. Use a `BTreeSet`, or
/// omit the default with `#[serde(skip_serializing_if = "..")]`.
///
/// # Removing a field
///
/// To a replica whose program no longer has a field, that field looks like a new one, so the
/// replica refuses commands that still set it. Remove a field in three releases, and finish each
/// rollout before the next:
///
/// 1. Give the field `#[serde(default)]`, so that all replicas can read a command without it.
/// 2. Add `#[serde(skip_serializing)]`, so that no node sends it.
/// 3. Delete the field. The saved commands must have the same effect without it.
///
/// A command with `deny_unknown_fields` can never lose a field, because saved commands still hold
/// it.
pub trait StateMachine: Send + Sync + 'static {
    /// The name of the group, and of the service through which its replicas are called. It has 1 to
    /// 255 bytes, or at most 248 if you use [shards](crate::Settings::shard). A node can run
    /// several groups with different names.
    const NAME: &'static str;

    /// Whether this is [`Once`](crate::Once), whose files are of another kind.
    #[doc(hidden)]
    const IS_IN_ONCE: bool = false;

    /// A change of the state.
    type Command: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// The result of a command. Make it a `Result` for commands that the state can reject.
    type Output: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// A question about the state.
    type Query: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// The result of a query.
    type Answer: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// A copy of the whole state.
    type Snapshot: Serialize + DeserializeOwned + Send + 'static;

    /// Applies a command that a majority has saved, and returns the output for its writer. It runs
    /// on every replica, and must be deterministic.
    fn apply(&mut self, command: Self::Command) -> Self::Output;

    /// Answers a query. It runs on the leader for a [`read`](crate::Replicated::read), and on the
    /// local replica for a [stale read](crate::Replicated::read_stale) or a watcher.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Returns a copy of the whole state. The replica saves that copy, so that it can drop older
    /// commands from its log. Writes wait while this method runs.
    fn snapshot(&self) -> Self::Snapshot;

    /// Replaces the whole state with `snapshot`. A replica calls this at a restart, and when it is
    /// so far behind that the leader sends it a snapshot instead of commands.
    fn restore(&mut self, snapshot: Self::Snapshot);
}
