//! [`Way`]: each way on which data travels from the host that is ahead to the one that is behind.

use std::assert_matches;
use std::time::Duration;

use chinwag::{Bytes, Consistency, Event, Raw, Timestamp};
use chinwag_share::{Change, Item};
use futures_util::future::join;

use super::scene::{Round, Scene};

/// The time between two reads of a replica. It is well below the smallest skew.
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// The timestamps of a cause and of its effect.
type Stamps = (Timestamp, Timestamp);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Request,
    Answer,
    Message,
    Upload(Piece),
    Download(Piece),
    /// The caller drops a stream that it has not finished.
    AbandonedUpload,
    Broadcast,
    Datagram,
    Metadata,
    Topic,
    Registry,
    Store,
    Raft,
    HandOver,
}

/// A piece of a stream. The kinds of chunk take different paths through a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Piece {
    SmallChunk,
    ChunkWithAttachment,
    LargeChunk,
    End,
}

impl Way {
    pub(super) const OF_CALLS: [Self; 12] = [
        Self::Request,
        Self::Answer,
        Self::Message,
        Self::Upload(Piece::SmallChunk),
        Self::Upload(Piece::ChunkWithAttachment),
        Self::Upload(Piece::LargeChunk),
        Self::Upload(Piece::End),
        Self::Download(Piece::SmallChunk),
        Self::Download(Piece::ChunkWithAttachment),
        Self::Download(Piece::LargeChunk),
        Self::Download(Piece::End),
        Self::AbandonedUpload,
    ];

    pub(super) const OF_MEMBERS: [Self; 8] = [
        Self::Broadcast,
        Self::Datagram,
        Self::Metadata,
        Self::Topic,
        Self::Registry,
        Self::Store,
        Self::Raft,
        Self::HandOver,
    ];

    pub(super) async fn carry(self, scene: &mut Scene, round: Round) -> Stamps {
        match self {
            Self::Request => request(scene, round).await,
            Self::Answer => answer(scene, round).await,
            Self::Message => one_way(scene, round).await,
            Self::Upload(piece) => upload(scene, round, piece).await,
            Self::Download(piece) => download(scene, round, piece).await,
            Self::AbandonedUpload => abandoned_upload(scene, round).await,
            Self::Broadcast => broadcast(scene, round).await,
            Self::Datagram => datagram(scene, round).await,
            Self::Metadata => metadata(scene, round).await,
            Self::Topic => topic(scene, round).await,
            Self::Registry => registry(scene, round).await,
            Self::Store => store(scene, round).await,
            Self::Raft => raft(scene, round).await,
            Self::HandOver => hand_over(scene, round).await,
        }
    }
}

impl Piece {
    /// Returns the body and the attachments of a chunk, or `None` for the end.
    fn chunk(self) -> Option<(Raw, Vec<Bytes>)> {
        let zeros = |len| Bytes::from(vec![0; len]);
        match self {
            Self::SmallChunk => Some((Raw(zeros(100)), Vec::new())),
            Self::ChunkWithAttachment => Some((Raw(zeros(100)), vec![zeros(7)])),
            Self::LargeChunk => Some((Raw(zeros(60_000)), Vec::new())),
            Self::End => None,
        }
    }
}

// ---- calls and streams ----

async fn request(scene: &mut Scene, round: Round) -> Stamps {
    let caller = scene.ahead.caller(round.setting, &scene.behind);
    scene.pause(round).await;

    let cause = caller.clock.now();
    let handler = async {
        let _visit = scene.visit().await;
        scene.behind.node.clock().now()
    };
    let (answer, effect) = join(caller.client.ask(), handler).await;
    answer.expect("answered");
    (cause, effect)
}

async fn answer(scene: &mut Scene, round: Round) -> Stamps {
    let caller = scene.behind.caller(round.setting, &scene.ahead);
    let handler = async {
        let _visit = scene.visit().await;
        scene.pause(round).await;
        scene.ahead.node.clock().now()
    };

    let (answer, cause) = join(caller.client.ask(), handler).await;
    answer.expect("answered");
    (cause, caller.clock.now())
}

async fn one_way(scene: &mut Scene, round: Round) -> Stamps {
    let caller = scene.ahead.caller(round.setting, &scene.behind);
    scene.pause(round).await;

    let cause = caller.clock.now();
    caller.client.tell().await.expect("accepted");
    let _visit = scene.visit().await;
    (cause, scene.behind.node.clock().now())
}

async fn upload(scene: &mut Scene, round: Round, piece: Piece) -> Stamps {
    let caller = scene.ahead.caller(round.setting, &scene.behind);
    let mut call = caller.client.talk().await.expect("opened");
    let mut visit = scene.visit().await;
    let (incoming, _) = visit.halves.as_mut().expect("a stream");
    scene.pause(round).await;

    let cause = caller.clock.now();
    match piece.chunk() {
        Some((body, attachments)) => call.send_with(&body, &attachments).await.expect("sent"),
        None => call.finish(),
    }
    let received = incoming.next().await.transpose().expect("the call goes on");
    assert_eq!(received.is_none(), piece == Piece::End);
    (cause, scene.behind.node.clock().now())
}

async fn download(scene: &mut Scene, round: Round, piece: Piece) -> Stamps {
    let caller = scene.behind.caller(round.setting, &scene.ahead);
    let mut call = caller.client.talk().await.expect("opened");
    let mut visit = scene.visit().await;
    let (_, outgoing) = visit.halves.as_mut().expect("a stream");
    scene.pause(round).await;

    let cause = scene.ahead.node.clock().now();
    match piece.chunk() {
        Some((body, attachments)) => outgoing.send_with(&body, &attachments).await.expect("sent"),
        None => outgoing.finish(),
    }
    let received = call.next().await.transpose().expect("the call goes on");
    assert_eq!(received.is_none(), piece == Piece::End);
    (cause, caller.clock.now())
}

async fn abandoned_upload(scene: &mut Scene, round: Round) -> Stamps {
    let caller = scene.ahead.caller(round.setting, &scene.behind);
    let call = caller.client.talk().await.expect("opened");
    let mut visit = scene.visit().await;
    let (incoming, _) = visit.halves.as_mut().expect("a stream");
    scene.pause(round).await;

    let cause = caller.clock.now();
    drop(call);
    incoming.next().await.transpose().expect_err("the call is cancelled");
    (cause, scene.behind.node.clock().now())
}

// ---- membership ----

async fn broadcast(scene: &mut Scene, round: Round) -> Stamps {
    let (mut watch, clock) = scene.behind.watcher(round.setting);
    scene.pause(round).await;

    let cause = scene.ahead.node.clock().now();
    scene.ahead.node.broadcast(b"news").expect("accepted");
    while !matches!(watch.next().await.expect("it runs"), Event::Broadcast { .. }) {}
    (cause, clock.now())
}

async fn datagram(scene: &mut Scene, round: Round) -> Stamps {
    let (mut watch, clock) = scene.behind.watcher(round.setting);
    scene.pause(round).await;

    let cause = scene.ahead.node.clock().now();
    scene.ahead.node.send(scene.behind.node.id(), b"news").expect("accepted");
    while !matches!(watch.next().await.expect("it runs"), Event::Message { .. }) {}
    (cause, clock.now())
}

async fn metadata(scene: &mut Scene, round: Round) -> Stamps {
    let (mut watch, clock) = scene.behind.watcher(round.setting);
    let number = scene.new_number().to_string();
    let is_news = |event: Event| event.member().is_some_and(|member| member.has("news", &number));
    scene.pause(round).await;

    let cause = scene.ahead.node.clock().now();
    scene.ahead.node.set_metadata_entry("news", &number).expect("it fits");
    while !is_news(watch.next().await.expect("it runs")) {}
    (cause, clock.now())
}

// ---- extensions ----

async fn topic(scene: &mut Scene, round: Round) -> Stamps {
    let mut news = scene.behind.parts.topics.subscribe::<u64>("news").await.expect("subscribed");
    scene.pause(round).await;

    let cause = scene.ahead.node.clock().now();
    scene.ahead.parts.topics.publish("news", &7_u64).await.expect("published");
    assert_matches!(news.next().await, Some(Item::Message { .. }));
    (cause, scene.behind.node.clock().now())
}

async fn registry(scene: &mut Scene, round: Round) -> Stamps {
    let key = format!("news/{}/", scene.new_number());
    let mut changes = scene.behind.parts.registry.watch(&key);
    scene.pause(round).await;

    let cause = scene.ahead.node.clock().now();
    scene.ahead.parts.registry.set(&key, "").expect("set");
    assert_matches!(changes.next().await, Some(Change::Set(_)));
    (cause, scene.behind.node.clock().now())
}

async fn store(scene: &mut Scene, round: Round) -> Stamps {
    let key = format!("news/{}", scene.new_number());
    scene.pause(round).await;

    let Scene { world, ahead, behind, .. } = scene;
    let cause = ahead.node.clock().now();
    let read = async || behind.parts.documents.get(key.as_str(), Consistency::None).await;
    let reader = async {
        while read().await.expect("read").is_none() {
            world.run_for(POLL_INTERVAL).await;
        }
        behind.node.clock().now()
    };
    let write = ahead.parts.documents.put(key.as_str(), "", Consistency::All);
    let (written, effect) = join(write, reader).await;
    written.expect("written");
    (cause, effect)
}

async fn raft(scene: &mut Scene, round: Round) -> Stamps {
    let number = scene.new_number();
    scene.pause(round).await;

    let Scene { world, ahead, behind, .. } = scene;
    let cause = ahead.node.clock().now();
    let reader = async {
        while behind.raft.read_stale(()).await.expect("read") != number {
            world.run_for(POLL_INTERVAL).await;
        }
        behind.node.clock().now()
    };
    let (written, effect) = join(ahead.raft.write(number), reader).await;
    written.expect("written");
    (cause, effect)
}

async fn hand_over(scene: &mut Scene, round: Round) -> Stamps {
    let name = format!("news-{}", scene.new_number());
    let holder = scene.ahead.parts.leases.elect(&name).expect("added");
    let lease = holder.next().await.expect("it is won");
    let successor = scene.behind.parts.leases.elect(&name).expect("added");
    scene.pause(round).await;

    let cause = scene.ahead.node.clock().now();
    let heir = async {
        let mut lease = successor.next().await.expect("it is handed over");
        assert!(lease.inherit::<u64>().expect("the same type").is_some(), "the state has arrived");
        (lease, scene.behind.node.clock().now())
    };
    let (handed, (_lease, effect)) = join(lease.hand_over(&7_u64), heir).await;
    handed.expect("handed over");
    (cause, effect)
}
