//! The RPC service through which tools inspect a replica. The command `chinwag store` uses it.

use chinwag::messages::{Layouts, Message, Method};
use chinwag::server::{Handler, Methods};
use chinwag::{Bytes, Code, Context, Layout, NodeId, Raw, Service, Status, View};
use rkyv::{Archive, Deserialize, Serialize};

use super::store::Store;

/// The RPC service that every replica offers to tools. Create a client with
/// `guest.client::<Operator>(id)`.
#[derive(Debug)]
pub struct Operator {
    pub(super) store: Store,
}

impl Service for Operator {
    const NAME: &'static str = "chinwag.store.operator";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Describe>().add::<PendingHandOvers>().add::<Forget>();
    }
}

/// The request for a replica's [`Report`]. Any caller may send it, including one that is not a
/// member.
#[derive(Clone, Copy, Debug, Archive, Serialize)]
#[rkyv(derive(Layout))]
pub struct Describe;

impl Message for Describe {
    type Reply = Report;
    const NAME: &'static str = "describe";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// The reply to `Describe`: a replica's key counts, and the state of every replica that it knows.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[rkyv(derive(Layout))]
#[non_exhaustive]
pub struct Report {
    /// The id of each replica, and its [`ReplicaState`](crate::ReplicaState) as text.
    pub replicas: Vec<(u64, String)>,
    /// [`Stats::documents`](crate::Stats::documents).
    pub documents: u64,
    /// [`Stats::tombstones`](crate::Stats::tombstones).
    pub tombstones: u64,
    /// [`Stats::source_keys`](crate::Stats::source_keys).
    pub source_keys: u64,
}

impl Handler<Describe> for Operator {
    async fn handle(&self, _: &Context, _: View<Describe>) -> Result<Report, Status> {
        let stats = self.store.stats();
        let roster = self.store.roster();
        Ok(Report {
            replicas: roster.into_iter().map(|(id, state)| (id.get(), state.to_string())).collect(),
            documents: stats.documents,
            tombstones: stats.tombstones,
            source_keys: stats.source_keys,
        })
    }
}

/// The request for the ids that [`Store::pending_hand_overs`] returns. Any caller may send it.
#[derive(Clone, Copy, Debug, Archive, Serialize)]
#[rkyv(derive(Layout))]
pub struct PendingHandOvers;

impl Message for PendingHandOvers {
    type Reply = Vec<u64>;
    const NAME: &'static str = "pending_hand_overs";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

impl Handler<PendingHandOvers> for Operator {
    async fn handle(&self, _: &Context, _: View<PendingHandOvers>) -> Result<Vec<u64>, Status> {
        Ok(self.store.pending_hand_overs().into_iter().map(NodeId::get).collect())
    }
}

/// The RPC method that calls [`Store::forget`] to remove a lost replica. The request is that
/// replica's id as eight little-endian bytes.
///
/// Only the local node may call it: the extension `Admin` authorizes the operator's command and
/// forwards it. The bytes are raw, so that neither crate depends on the other.
struct Forget;

impl Method for Forget {
    type Request = Raw;
    type Reply = Raw;
    const NAME: &'static str = "forget";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Handler<Forget> for Operator {
    async fn handle(&self, cx: &Context, id: Bytes) -> Result<Raw, Status> {
        let refused = |why: &dyn std::fmt::Display| Status::new(Code::AppError, why.to_string());
        if cx.caller().is_guest || cx.caller().id != self.store.shared.replica.me {
            return Err(refused(&"commands come through the extension `chinwag::admin::Admin`"));
        }

        let id = id[..].try_into().map_err(|_| refused(&"an id has eight bytes"))?;
        let id = NodeId::new(u64::from_le_bytes(id));
        self.store.forget(id).await.map_err(|error| refused(&error))?;
        Ok(Raw(Bytes::new()))
    }
}
