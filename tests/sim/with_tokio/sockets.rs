//! The sockets of `chinwag_sim::net`.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use chinwag::Node;
use chinwag_sim::check::At;
use chinwag_sim::net::{TcpListener, TcpStream};
use chinwag_sim::secs;
use chinwag_tests::cases::{Case, case};
use chinwag_tests::twice::cases_twice_with_tokio;
use chinwag_tests::twice::twice_with_tokio;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::on;

/// Starts two tasks that each echo one connection at a time.
async fn serve(_: Node) -> io::Result<Arc<TcpListener>> {
    let listener = Arc::new(TcpListener::bind("0.0.0.0:80").await?);
    for listener in [listener.clone(), listener.clone()] {
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (mut reader, mut writer) = tokio::io::split(stream);
                _ = tokio::io::copy(&mut reader, &mut writer).await;
            }
        });
    }
    Ok(listener)
}

async fn connect(node: &Node, addr: &'static str) -> Result<TcpStream, ErrorKind> {
    on(node, TcpStream::connect(addr)).await.map_err(|error| error.kind())
}

async fn echo(stream: &mut TcpStream) -> Result<u32, ErrorKind> {
    stream.write_u32(7).await.map_err(|error| error.kind())?;
    stream.read_u32().await.map_err(|error| error.kind())
}

#[test]
fn a_stream_waits_in_a_partition_and_ends_with_a_kill() {
    twice_with_tokio(0..2, |world| async move {
        let (nodes, _) = world.cluster_of(2, serve).await;
        let mut stream = connect(&nodes[0], "node1:80").await.expect("it listens");
        assert_eq!(stream.peer_addr().unwrap().ip(), nodes[1].local_addr().ip());
        world.now_goes_wrong().lasting(secs(2)).partition([0], [1]);
        assert!(timeout(secs(1), echo(&mut stream)).await.is_err());
        assert_eq!(stream.read_u32().await.expect("nothing is lost"), 7);

        let mut second = connect(&nodes[1], "localhost:80").await.expect("it listens");
        assert_eq!(echo(&mut second).await, Ok(7));
        second.shutdown().await.expect("it is open");
        assert_eq!(second.read(&mut [0]).await.expect("it ends in order"), 0);

        world.now_goes_wrong().kill(1);
        assert_eq!(echo(&mut stream).await, Err(ErrorKind::UnexpectedEof));
        assert_eq!(connect(&nodes[0], "node1:80").await.err(), Some(ErrorKind::ConnectionRefused));
        world.shut_down(0).await; // its sockets are no leak of the node
    });
}

#[test]
fn sockets_that_outlive_their_process_fail_and_leave_the_next_one_alone() {
    twice_with_tokio(0..1, |world| async move {
        let (nodes, listeners) = world.cluster_of(2, serve).await;
        let listener = listeners.get(1).expect("it runs");
        let mut stream = connect(&nodes[1], "node0:80").await.expect("it listens");
        let read = tokio::spawn(async move { stream.read_u8().await });
        world.restart(1).await;
        world.run_for(secs(1)).await;
        assert_eq!(read.await.unwrap().unwrap_err().kind(), ErrorKind::NotConnected);
        assert_eq!(listener.accept().await.unwrap_err().kind(), ErrorKind::NotConnected);
        drop(listener);
        let mut stream = connect(&nodes[0], "node1:80").await.expect("the new process listens");
        assert_eq!(echo(&mut stream).await, Ok(7));
    });
}

#[test]
fn a_process_that_exits_closes_its_streams_in_order() {
    twice_with_tokio(0..1, |world| async move {
        let (nodes, _) = world.cluster_of(2, serve).await;
        let mut stream = connect(&nodes[0], "node1:80").await.expect("it listens");
        world.now_goes_wrong().leave(1);
        assert_eq!(stream.read(&mut [0]).await.expect("it is not reset"), 0);
    });
}

#[test]
#[ignore = "slow"]
fn a_dial_without_an_answer_ends_after_two_minutes() {
    let cases: [Case<fn(At)>; 3] = [
        case("the dial is lost", [0], |now| now.one_way([0], [1])),
        case("the answer is lost", [1], |now| now.one_way([1], [0])),
        case("all is lost", [2], |now| now.loss(1.0)),
    ];
    cases_twice_with_tokio(0..3, &cases, |world, cut| async move {
        let (nodes, _) = world.cluster_of(2, serve).await;
        cut(world.now_goes_wrong());
        let dialled = timeout(secs(122), connect(&nodes[0], "node1:80")).await;
        assert_eq!(dialled.expect("it ends").err(), Some(ErrorKind::TimedOut));
    });
}

#[test]
fn bad_addresses_are_errors() {
    twice_with_tokio(0..1, |world| async move {
        let (nodes, _) = world.cluster_of(2, serve).await;
        for (addr, kind) in [
            (("0.0.0.0", 80), ErrorKind::AddrInUse),
            (("::", 80), ErrorKind::AddrInUse),
            (("node1", 81), ErrorKind::AddrNotAvailable),
            (("node2", 81), ErrorKind::NotFound),
        ] {
            assert_eq!(on(&nodes[0], TcpListener::bind(addr)).await.unwrap_err().kind(), kind);
        }
        let error = on(&nodes[0], TcpStream::connect("node1")).await.unwrap_err();
        assert!(error.to_string().starts_with(r#"cannot resolve "node1""#), "{error}");
    });
}
