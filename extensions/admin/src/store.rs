//! Forwards a command to the node's own `chinwag-store` replica. The call names the store's service
//! and method by strings, so that this crate does not depend on `chinwag-store`.

use chinwag::{Bytes, Code, Context, Handler, Method, Methods, Node, Raw, Service, Status};

/// Asks the store replica on `node` to forget the replica `id`. Fails if `node` has no store.
pub(crate) async fn forget(node: &Node, id: u64) -> Result<(), Status> {
    let id = Bytes::copy_from_slice(&id.to_le_bytes());
    match node.client::<Operator>(node.id()).call_raw::<Forget>(id).await {
        Err(status) if status.code == Code::UnknownService => {
            Err(Status::new(Code::AppError, "it has no store"))
        }
        answer => answer.map(drop),
    }
}

/// A client-side declaration of the store's operator service, with only the method that this crate
/// calls. No value of this type exists.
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
