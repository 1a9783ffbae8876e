//! [`StateMachine`]: the trait that a user implements.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// State in memory that [`Replicated`](crate::Replicated) keeps equal on all replicas.
///
/// Every replica applies the same commands in the same order. So [`apply`](Self::apply) must depend
/// on nothing but the state and the command: no clock, no randomness, no order of a `HashMap`. Put
/// such inputs into the command. After a restart, the commands since the last snapshot are applied
/// again.
///
/// The methods run one at a time in a task of the node, and must not block. A panic in `query`
/// fails that read, and one during a backup fails that backup. Any other panic [stops the
/// replica](crate::Replicated::stopped), and in `apply` it does so again at each start, until the
/// program is corrected.
///
/// CBOR cannot carry a snapshot that is nested too deeply, such as a tree of 130 levels, or one
/// with a large `u128` inside a tagged enum or a flattened struct. The replica then keeps its log,
/// and tries again when the next snapshot is due. Until one encodes, the log grows, and backups and
/// recoveries fail.
///
/// All five types travel as CBOR, and commands and snapshots are saved that way. A later version of
/// your program must still decode them, and must apply a saved command as before. Upgrade all
/// replicas before you use a new variant or field of a command or query. An old leader refuses it.
/// An upgraded leader accepts a command, but old followers stop there until you upgrade them. If
/// they are the majority, all writes fail meanwhile.
///
/// An unknown field is accepted if it is `None`, or if its sender's own type reads the same value
/// without it. So give a new `Option` no other default than `None`. Any other new field may travel
/// with its `#[serde(default)]`, at the cost of a second round trip, if that default is always
/// encoded in the same order. A `HashSet` of several elements is not, and is refused like any other
/// value. Use a `BTreeSet`, or omit the default with `#[serde(skip_serializing_if = "..")]`.
///
/// A replica cannot tell a field that it has lost from a new one, so remove a field only after a
/// release that has stopped sending it, with `#[serde(skip_serializing)]`. Before that, all
/// replicas need its `#[serde(default)]`.
///
/// A leave saves the state, and the next start [fails](crate::ReplicaError::OtherProgram) if the
/// program replays the log to another one. So a snapshot must hold no local data. A killed process
/// saves nothing: to keep an old program from replaying its newer log after a rollback, mark the
/// commands with `#[serde(deny_unknown_fields)]`.
///
/// Mark a `Vec<u8>` with `#[serde(with = "serde_bytes")]`. Otherwise serde handles it byte by byte,
/// which is several times slower.
pub trait StateMachine: Send + Sync + 'static {
    /// The name of the group and of its service, 1 to 255 bytes, or to 248 with
    /// [shards](crate::Settings::shard). A node can be in several groups.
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

    /// Applies a command that a majority has saved.
    fn apply(&mut self, command: Self::Command) -> Self::Output;

    /// Answers a query: on the leader, or for a [stale read](crate::Replicated::read_stale) on any
    /// replica.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Returns a copy of the state, which replaces the commands up to here.
    fn snapshot(&self) -> Self::Snapshot;

    /// Replaces the whole state.
    fn restore(&mut self, snapshot: Self::Snapshot);
}
