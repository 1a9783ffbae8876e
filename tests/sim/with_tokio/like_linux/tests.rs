use std::io::ErrorKind::{self, BrokenPipe, ConnectionReset, NotConnected, WouldBlock};

use chinwag_sim::secs;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::{Hosts, TcpStream};

/// Returns the client's and the server's end of a connection.
async fn pair(hosts: &Hosts) -> (TcpStream, TcpStream) {
    let listener = hosts.listen().await.expect("a free port");
    let client = hosts.connect(listener.local_addr().expect("it listens")).await;
    (client.expect("it listens"), listener.accept().await.expect("it has dialled").0)
}

async fn pair_with_unread_input(hosts: &Hosts) -> (TcpStream, TcpStream) {
    let (mut client, server) = pair(hosts).await;
    client.write_u8(1).await.expect("it is open");
    server.peek(&mut [0]).await.expect("it arrives");
    (client, server)
}

/// Returns the remaining bytes, and the error after them.
async fn rest(mut stream: impl AsyncRead + Unpin) -> (Vec<u8>, Option<ErrorKind>) {
    let mut bytes = Vec::new();
    let error = stream.read_to_end(&mut bytes).await.err();
    (bytes, error.map(|error| error.kind()))
}

#[test]
fn the_stream_of_a_killed_process_ends_cleanly_unless_it_had_unread_input() {
    for end in [None, Some(ConnectionReset)] {
        Hosts::run(async |hosts| {
            let (client, mut server) = match end {
                None => pair(&hosts).await,
                Some(_) => pair_with_unread_input(&hosts).await,
            };
            server.write_all(b"half").await.unwrap();
            hosts.kill_server(server).await;
            assert_eq!(rest(client).await, (b"half".into(), end));
        });
    }
}

#[test]
fn a_close_with_unread_input_delivers_the_sent_bytes_and_then_resets() {
    Hosts::run(async |hosts| {
        let (client, mut server) = pair_with_unread_input(&hosts).await;
        server.write_all(b"reply").await.unwrap();
        drop(server);
        assert_eq!(rest(client).await, (b"reply".into(), Some(ConnectionReset)));
    });
}

#[test]
fn only_the_first_read_or_write_reports_a_reset() {
    for reads in [true, false] {
        Hosts::run(async |hosts| {
            let (mut client, server) = pair_with_unread_input(&hosts).await;
            drop(server);
            client.readable().await.unwrap();
            let first =
                if reads { client.read_u8().await.map(drop) } else { client.write_u8(1).await };
            assert_eq!(first.unwrap_err().kind(), ConnectionReset);
            assert_eq!(client.write_u8(1).await.unwrap_err().kind(), BrokenPipe);
            assert_eq!(client.peer_addr().unwrap_err().kind(), NotConnected);
            client.shutdown().await.unwrap();
            assert_eq!(rest(client).await, (Vec::new(), None));
        });
    }
}

/// A child process of another test can hold the socket for a moment, and the buffer then drains. So
/// the client reads only once its writes fail.
#[test]
fn a_close_with_unread_input_loses_the_send_buffer() {
    Hosts::run(async |hosts| {
        let (mut client, server) = pair_with_unread_input(&hosts).await;
        server.writable().await.unwrap();
        let written: usize = std::iter::from_fn(|| server.try_write(&[7; 8_192]).ok()).sum();
        assert_eq!(server.try_write(&[7]).unwrap_err().kind(), WouldBlock);
        drop(server);
        while client.write_all(&[0; 8_192]).await.is_ok() {}
        let read = rest(client).await.0.len();
        assert!(0 < read && read < written, "{read} of {written}");
    });
}

#[test]
#[ignore = "slow"]
fn a_cancelled_dial_is_never_accepted() {
    Hosts::run(async |hosts| {
        let listener = hosts.listen().await.unwrap();
        hosts.cancel_unanswered_dial(&listener).await;
        assert!(timeout(secs(3), listener.accept()).await.is_err());
    });
}

#[test]
fn a_dropped_listener_resets_its_waiting_clients() {
    Hosts::run(async |hosts| {
        let listener = hosts.listen().await.unwrap();
        let client = hosts.connect(listener.local_addr().unwrap()).await.unwrap();
        drop(listener);
        assert_eq!(rest(client).await, (Vec::new(), Some(ConnectionReset)));
    });
}

#[test]
#[ignore = "slow"]
fn no_connection_gets_the_address_of_an_open_one() {
    Hosts::run(async |hosts| {
        let listener = hosts.listen().await.unwrap();
        let connect = async || {
            let client = hosts.connect(listener.local_addr().unwrap()).await.unwrap();
            (client, listener.accept().await.unwrap())
        };
        let (_client, (_server, taken)) = connect().await;
        for _ in 0..8_300 {
            let (mut client, (server, addr)) = connect().await;
            assert_ne!(addr, taken);
            // A reset frees the port at once, for the other tests of this host.
            client.write_u8(1).await.unwrap();
            server.peek(&mut [0]).await.unwrap();
        }
    });
}

#[test]
fn a_stream_can_peek_try_and_split() {
    Hosts::run(async |hosts| {
        let ((mut client, server), mut byte) = (pair(&hosts).await, [0]);
        assert_eq!(client.local_addr().unwrap(), server.peer_addr().unwrap());
        assert_eq!(server.local_addr().unwrap(), client.peer_addr().unwrap());
        assert_eq!(server.try_read(&mut byte).unwrap_err().kind(), WouldBlock);
        client.writable().await.unwrap();
        assert_eq!(client.try_write(&[5]).unwrap(), 1);
        server.readable().await.unwrap();
        assert_eq!((server.peek(&mut byte).await.unwrap(), std::mem::take(&mut byte)), (1, [5]));
        assert_eq!((server.try_read(&mut byte).unwrap(), byte), (1, [5]));

        let (mut server_in, mut server_out) = server.into_split();
        let (client_in, mut client_out) = client.split();
        server_out.write_u8(6).await.unwrap();
        drop(server_out);
        assert_eq!(rest(client_in).await, (vec![6], None));
        client_out.write_u8(7).await.unwrap();
        assert_eq!(server_in.read_u8().await.unwrap(), 7);
    });
}
