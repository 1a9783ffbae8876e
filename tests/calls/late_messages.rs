//! One-way messages that a handler sends, and whose own handlers outlast its deadline.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::{Context, View, message, service};
use chinwag_tests::log::Log;

use super::*;

#[message(name = "mail")]
struct Mail;

/// The way in which a handler sends its mail.
#[message]
#[derive(Clone, Copy)]
enum Delivery {
    OneWay,
    Send,
    OfNode,
}

/// Counts the mails that it has finished.
#[derive(Clone, Default)]
struct Post(Arc<AtomicUsize>);

#[service(name = "post")]
impl Post {
    #[method(name = "order")]
    async fn order(&self, cx: &Context, to: u64, delivery: Delivery) -> Result<(), Status> {
        let client = match delivery {
            Delivery::OneWay | Delivery::Send => cx.client::<Self>(to),
            Delivery::OfNode => cx.node().expect("it runs").client(to),
        };
        match delivery {
            Delivery::OneWay | Delivery::OfNode => client.one_way(&Mail)?,
            Delivery::Send => client.send(&Mail).await?,
        }
        client.flush().await
    }

    async fn mail(&self, cx: &Context, _: View<Mail>) {
        cx.runtime().sleep(secs(6)).await;
        self.0.fetch_add(1, Relaxed);
    }
}

#[test]
fn s5_6_a_handler_that_is_dropped_at_its_deadline_is_logged_once_a_minute() {
    for to in [1, 2] {
        check(0..1, move |world| async move {
            let log = Log::warnings();
            let post = Post::default();
            let own = post.clone();
            let nodes = world.cluster(2, move |node: &Node| node.add_service(own.clone())).await;
            let order_three = async |delivery| {
                for _ in 0..3 {
                    PostClient(nodes[0].client(1))
                        .order(to, delivery)
                        .await
                        .expect("it is flushed");
                }
                world.run_for(secs(7)).await;
                (post.0.swap(0, Relaxed), log.take("post.mail"))
            };

            // The warning advises these two ways.
            assert_eq!(order_three(Delivery::Send).await, (3, vec![]));
            assert_eq!(order_three(Delivery::OfNode).await, (3, vec![]));

            let (finished, lines) = order_three(Delivery::OneWay).await;
            assert_eq!((finished, lines.len()), (0, 1), "{lines:?}");
            assert!(lines[0].contains("`send`") && lines[0].contains("`cx.node()`"), "{lines:?}");

            world.run_for(secs(60)).await;
            let (_, lines) = order_three(Delivery::OneWay).await;
            assert!(lines.len() == 1 && lines[0].contains("2 more since"), "{lines:?}");
        });
    }
}
