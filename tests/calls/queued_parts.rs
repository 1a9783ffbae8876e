//! A queued message holds a copy of a small part of a received message, and so does not keep all of
//! that message alive (`docs/protocol.md` §5.12.4).

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use chinwag::{Bytes, Context, Node, Raw, service};
use chinwag_sim::{check, secs};

const RECEIVED_LEN: usize = 100_000;

/// A service that keeps the body and the attachments of its last message. Clones share them.
#[derive(Clone, Default)]
struct Keeper(Arc<Mutex<Vec<Bytes>>>);

#[service(name = "keeper")]
impl Keeper {
    #[method(name = "keep", one_way)]
    async fn keep(&self, cx: &Context, body: Bytes) {
        let mut parts = self.0.lock().expect("not poisoned");
        *parts = vec![body];
        parts.extend_from_slice(cx.attachments());
    }
}

impl Keeper {
    fn take<const COUNT: usize>(&self) -> [Bytes; COUNT] {
        let parts = std::mem::take(&mut *self.0.lock().expect("not poisoned"));
        parts.try_into().expect("a message with that many parts has arrived")
    }
}

/// A node's message to itself passes its parts on as they are, so their addresses show a copy.
#[test]
fn a_one_way_message_copies_only_the_small_parts_of_a_received_message() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), Infallible>(())).await;
        let keeper = Keeper::default();
        nodes[1].add_service(keeper.clone()).expect("added");

        let large = Raw(vec![7; RECEIVED_LEN].into());
        KeeperClient(nodes[0].client(2)).keep(&large).await.expect("accepted");
        world.run_for(secs(1)).await;
        let [received] = keeper.take();

        let to_itself = nodes[1].client::<Keeper>(2);
        for (len, is_copied) in [(RECEIVED_LEN / 2 - 1, true), (RECEIVED_LEN / 2, false)] {
            let part = received.slice(..len);
            let raw = Raw(part.clone());
            let request = to_itself.request::<KeeperKeep>(&raw).attach(part.clone());
            request.send_one_way().expect("accepted");
            world.run_for(secs(1)).await;

            let [body, attachment] = keeper.take();
            assert!(body == part && attachment == part, "the bytes have changed");
            assert_eq!(body.as_ptr() != part.as_ptr(), is_copied, "a body of {len}");
            assert_eq!(attachment.as_ptr() != part.as_ptr(), is_copied, "an attachment of {len}");
        }
    });
}
