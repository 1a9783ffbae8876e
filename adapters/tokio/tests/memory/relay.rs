//! A queued message does not keep a large buffer alive, such as the request that it came from.

use chinwag_conformance::probe::sees;
use chinwag_tokio::{Bytes, Context, Raw, Status, service};

use crate::common::{ALLOCATED, KIB, MIB, alone, start};

/// The number of requests, each with 1 MiB.
const COUNT: usize = 100;

/// The part of a request that the relay forwards.
#[derive(Clone, Copy, Debug)]
enum Part {
    /// The body with this length, which is sent beside an attachment of 1 MiB.
    Body(usize),
    /// The first bytes of a body of 1 MiB.
    Slice(usize),
}

/// The way in which the relay forwards it.
#[derive(Clone, Copy, Debug)]
enum Way {
    Message,
    Attachment,
    /// A message that a task sends after the handler has ended.
    LaterMessage,
}

struct Relay {
    part: Part,
    way: Way,
}

#[service(name = "relay")]
impl Relay {
    #[method(name = "forward")]
    async fn forward(&self, cx: &Context, body: Bytes) -> Result<(), Status> {
        let (Part::Body(len) | Part::Slice(len)) = self.part;
        let part = Raw(body.slice(..len));
        let stuck = cx.node().expect("running").client::<Self>(3);

        match self.way {
            Way::Message => stuck.request::<RelayStall>(&part).send_one_way(),
            Way::Attachment => {
                stuck.request::<RelayStall>(&Raw::default()).attach(part.0).send_one_way()
            }
            Way::LaterMessage => {
                tokio::spawn(async move {
                    stuck.request::<RelayStall>(&part).send_one_way().expect("accepted");
                });
                Ok(())
            }
        }
    }

    /// Never ends, so that the later messages stay in their sender's queue.
    #[method(name = "stall", one_way, serial)]
    async fn stall(&self, _: Bytes) {
        std::future::pending::<()>().await;
    }

    #[method(name = "note", one_way)]
    async fn note(&self, _: Vec<u8>) {}
}

/// Returns the bytes that stay allocated after the relay has forwarded `COUNT` parts.
async fn growth(part: Part, way: Way) -> usize {
    let (caller, _) = start(1, &[]).await;
    let (relay, _) = start(2, &[&caller]).await;
    let (stuck, _) = start(3, &[&caller]).await;
    for node in [&caller, &relay, &stuck] {
        node.add_service(Relay { part, way }).expect("added");
        sees(node, 2).await;
    }

    let client = caller.client::<Relay>(2);
    let large = Bytes::from(vec![7; MIB]);
    let before = ALLOCATED.current_usage();
    for _ in 0..COUNT {
        let (body, attachment) = match part {
            Part::Body(len) => (large.slice(..len), large.clone()),
            Part::Slice(_) => (large.clone(), Bytes::new()),
        };
        let body = Raw(body);
        client.request::<RelayForward>(&body).attach(attachment).send().await.expect("forwarded");
    }
    let grown = ALLOCATED.current_usage().saturating_sub(before);

    for node in [caller, relay, stuck] {
        node.shutdown().await;
    }
    grown
}

#[test]
fn s5_12_4_a_queue_for_a_stuck_member_holds_no_more_than_the_parts_in_it() {
    alone(async {
        for part in [Part::Body(100), Part::Body(20 * KIB), Part::Slice(20 * KIB)] {
            for way in [Way::Message, Way::Attachment, Way::LaterMessage] {
                let grown = growth(part, way).await;
                assert!(grown < 20 * MIB, "{grown} bytes for {part:?} as {way:?}");
            }
        }
    });
}

#[test]
fn small_messages_for_a_stuck_member_hold_nothing_of_those_encoded_between_them() {
    alone(async {
        let (sender, _) = start(1, &[]).await;
        let (healthy, _) = start(2, &[&sender]).await;
        let (stuck, _) = start(3, &[&sender]).await;
        for node in [&sender, &healthy, &stuck] {
            node.add_service(Relay { part: Part::Body(0), way: Way::Message }).expect("added");
            sees(node, 2).await;
        }
        let healthy = RelayClient(sender.client(2));
        let stuck = RelayClient(sender.client(3));
        for _ in 0..2 {
            stuck.stall(&Raw::default()).await.expect("accepted");
        }

        let before = ALLOCATED.current_usage();
        for _ in 0..2_000 {
            stuck.note(vec![7; 100]).await.expect("accepted");
            healthy.note(vec![7; 6_000]).await.expect("accepted");
        }
        healthy.0.flush().await.expect("all have begun");

        let grown = ALLOCATED.current_usage().saturating_sub(before);
        assert!(grown < 6 * MIB, "{grown} bytes");
    });
}
