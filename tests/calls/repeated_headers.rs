//! Headers with repeated names, which only a peer can produce.

use std::sync::Arc;
use std::time::Duration;

use chinwag::client::Headers;
use chinwag_core::clock::SharedHlc;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::{Body, Connection, Event, Fingerprint, Hello, Request, Side, Transmit};
use chinwag_core::time::{Instant, Now, WallTime};

/// Returns the headers of a request in which a peer has sent `pairs`, whose names may repeat.
pub(crate) fn as_received(pairs: &[(&str, &str)]) -> Headers {
    // Each pair is sent under a stand-in of the same length, which is replaced on the wire.
    let mut headers = Headers::new();
    let mut renamings = Vec::new();
    for (letter, (key, value)) in ('A'..).zip(pairs) {
        let stand_in = letter.to_string().repeat(key.len());
        headers.push(&stand_in, value.as_bytes()).expect("it fits");
        renamings.push((format!("{stand_in}{value}"), key));
    }

    let now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1 << 60) };
    let mut ends = [(1, Side::Dialer), (2, Side::Acceptor)].map(|(id, side)| {
        let id = NodeId::new(id);
        let addr = ([127, 0, 0, 1], 7_000).into();
        let epoch = Epoch::at(now.wall);
        let hello = Hello { cluster: "demo".into(), id, epoch, addr, is_guest: false };
        let clock = Arc::new(SharedHlc::new(Duration::from_secs(1)));
        Connection::new(side, Arc::default(), hello, clock, now)
    });
    let request = Request::new("demo", "demo", Fingerprint::new(1), Body::EMPTY);
    ends[0].0.request(now, Request { headers, ..request }).expect("it is taken");

    for (from, to) in [(0, 1), (1, 0), (0, 1)] {
        let mut transmit = Transmit::new();
        ends[from].0.poll_transmit(now, &mut transmit);
        let mut bytes = Vec::from_iter(transmit.slices().flatten().copied());
        for (pair, key) in &renamings {
            if let Some(at) = bytes.windows(pair.len()).position(|it| it == pair.as_bytes()) {
                bytes[at..][..key.len()].copy_from_slice(key.as_bytes());
            }
        }

        let (connection, receiver) = &mut ends[to];
        for byte in bytes {
            receiver.buffer()[0] = byte;
            connection.handle_received(now, receiver, 1);
        }
    }

    let request = std::iter::from_fn(|| ends[1].0.poll_event()).find_map(|event| match event {
        Event::Request { headers, .. } => Some(headers),
        _ => None,
    });
    request.expect("the request arrives")
}
