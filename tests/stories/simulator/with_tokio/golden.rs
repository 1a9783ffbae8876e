//! The replay tokens of stories with tokio (`tests/golden/README.md`).

use chinwag_sim::net::{TcpListener, TcpStream};
use chinwag_sim::{World, millis, secs};
use tokio::io::AsyncWriteExt;
use tokio::time::sleep;

use super::on;
use chinwag_tests::reports::{is_replay, nothing, replay, report};

/// Has faults of its own, one of them by `choose`, and a swarm. It always fails, so that the report
/// lists them.
async fn story(world: World) {
    world.use_tokio().await;
    let nodes = world.cluster(3, nothing).await;
    let _listener = on(&nodes[1], TcpListener::bind("0.0.0.0:80")).await.expect("a free port");
    let mut stream = on(&nodes[0], TcpStream::connect("node1:80")).await.expect("it listens");
    tokio::spawn(async move {
        while stream.write_u8(7).await.is_ok() {
            sleep(millis(100)).await;
        }
    });
    world.at(secs(6)).lasting(secs(4)).loss(0.4);
    world.at(secs(7)).lasting(secs(2)).kill(world.choose(3));
    world.at(secs(8)).lasting(secs(1)).partition([0], [1, 2]);
    world.run_for(secs(5) - world.now()).await;
    world.swarm(secs(8));
    sleep(secs(8)).await;
    panic!("the story has ended");
}

#[test]
fn tokens_give_the_same_faults() {
    if is_replay() {
        report(0..1, story);
        return; // This is a replay, and `check` has printed its report.
    }
    let recorded = include_str!("../../../golden/bfe90230/tokens.txt");
    let mut replayed = Vec::new();
    for token in recorded.lines().filter(|line| !line.starts_with(' ')) {
        replayed.push(token.to_owned());
        replayed
            .extend(replay(token).lines().filter(|it| it.contains(" it needs: ")).map(Into::into));
    }
    assert_eq!(replayed, Vec::from_iter(recorded.lines()));
}
