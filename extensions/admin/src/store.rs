//! Forwards a command to the node's own `chinwag-store` replica. The call names the store's service
//! and method by strings, so that this crate does not depend on `chinwag-store`.

use chinwag::messages::{Layouts, Method};
use chinwag::server::{Handler, Methods};
use chinwag::{Bytes, Code, Context, Node, Raw, Service, Status};

/// Asks the store replica on `node` to forget the replica `id`. Fails if `node` has no store.
/// Only the deadline of the command `cx` limits the wait, because the voters may have much to copy.
pub(crate) async fn forget(cx: &Context, node: &Node, id: u64) -> Result<(), Status> {
    let id = Raw(Bytes::copy_from_slice(&id.to_le_bytes()));
    match cx.client::<Operator>(node.id()).without_timeout().call_method::<Forget>(&id).await {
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
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Handler<Forget> for Operator {
    async fn handle(&self, _: &Context, _: Bytes) -> Result<Raw, Status> {
        match *self {}
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::wire::ForgetReplica;
    use crate::{Admin, Administration};

    /// Stands in for the store, and fails with the seconds that it is given.
    struct Timed;

    impl Service for Timed {
        const NAME: &'static str = Operator::NAME;

        fn methods(methods: &mut Methods<Self>) {
            methods.add::<Forget>();
        }
    }

    impl Handler<Forget> for Timed {
        async fn handle(&self, cx: &Context, _: Bytes) -> Result<Raw, Status> {
            let seconds = cx.remaining().unwrap_or_default().as_secs();
            Err(Status::new(Code::AppError, seconds.to_string()))
        }
    }

    #[tokio::test]
    async fn the_store_gets_the_deadline_of_the_command() {
        let node = chinwag_tokio::Node::builder(1, ([127, 0, 0, 1], 0).into());
        let node = node.start().await.expect("a free port");
        node.add_extension(Admin::Open).await.expect("it is new");
        node.add_service(Timed).expect("it is new");
        let client = node.client::<Administration>(1).timeout(Duration::from_hours(1));
        let answer = client.call(&ForgetReplica { id: 2 }).await.map(drop).expect_err("it fails");
        let seconds: u64 = answer.message.parse().expect("the store was asked");
        assert!((3_000..=3_600).contains(&seconds), "{seconds}");
    }
}
