//! Passes a command on to the node's own replica of `chinwag-store`. It is called by its names, so
//! that a node without a store does not depend on that crate.

use chinwag::{Bytes, Code, Context, Handler, Method, Methods, Node, Raw, Service, Status};

/// Has the replica of `node` forget the replica `id`.
pub(crate) async fn forget(node: &Node, id: u64) -> Result<(), Status> {
    let id = Bytes::copy_from_slice(&id.to_le_bytes());
    match node.client::<Operator>(node.id()).call_raw::<Forget>(id).await {
        Err(status) if status.code == Code::UnknownService => {
            Err(Status::new(Code::AppError, "it has no store"))
        }
        answer => answer.map(drop),
    }
}

/// The store's service, as far as it is called from here. No value of this type exists.
enum Operator {}

impl Service for Operator {
    const NAME: &'static str = "chinwag.store.operator";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Forget>();
    }
}

struct Forget;

impl Method for Forget {
    type Request = Raw;
    type Reply = Raw;
    const NAME: &'static str = "forget";
}

impl Handler<Forget> for Operator {
    async fn handle(&self, _: &Context, _: Bytes) -> Result<Raw, Status> {
        match *self {}
    }
}
