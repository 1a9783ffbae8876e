//! §5.12.6, §5.16.6: small calls beside a download, on a path that buffers all that it gets. Only
//! the stream's window limits that queue.

use super::speed::Path;
use super::*;

const BACKGROUND: Sharing = Sharing { priority: Priority::Background, is_isolated: false };

/// A download from B on a path of 20 Mbit/s and 20 ms, and the calls of A beside it.
struct Download {
    path: Path,
    chunk: Bytes,
    sending: Option<InboundId>,
}

impl Download {
    fn new(chunk_len: usize) -> Self {
        let path = Path::new(2_500_000, 20 * MS).buffering(2_000_000);
        let mut download = Self { path, chunk: vec![0; chunk_len].into(), sending: None };
        download.call(Sharing::default(), 1);
        download
    }

    fn now(&self) -> Instant {
        self.path.pair.now.mono
    }

    /// Makes a call with `len` bytes each way, and returns its duration.
    fn call(&mut self, sharing: Sharing, len: usize) -> Duration {
        let began = self.now();
        let Pair { a, now, .. } = &mut self.path.pair;
        a.request(*now, Request { sharing, ..request(&vec![0; len]) }).expect("taken");
        while !self.handle_events() {
            assert!(self.path.step(), "it is stuck");
        }
        self.now().since(began)
    }

    /// Lets B answer calls and send chunks, and A take them. Returns whether a call has ended.
    fn handle_events(&mut self) -> bool {
        let Pair { a, b, now, .. } = &mut self.path.pair;
        for event in events(b) {
            match event {
                Event::Request { id, shape, .. } if shape.is_streaming() => self.sending = Some(id),
                Event::Request { id, body, .. } => {
                    b.respond(*now, id, Ok(body.into())).expect("open");
                }
                _ => {}
            }
        }
        if let Some(id) = self.sending {
            while b.send(*now, StreamRef::Inbound(id), self.chunk.clone().into(), &[]).is_ok() {}
        }

        let mut has_ended = false;
        for event in events(a) {
            match event {
                Event::Chunk { held, .. } => a.release(*now, held),
                Event::Response { result, held, .. } => {
                    result.expect("answered");
                    a.release(*now, held);
                    has_ended = true;
                }
                _ => {}
            }
        }
        has_ended
    }

    /// Begins the download, and repeats a call of `len` bytes for `time`. Returns the longest call.
    fn slowest_call(&mut self, sharing: Sharing, len: usize, time: Duration) -> Duration {
        let open = Request { shape: Shape::SERVER_STREAMING, chunk_len_max: 0, ..request(b"") };
        let Pair { a, now, .. } = &mut self.path.pair;
        a.request(*now, open).expect("taken");

        let end = self.now() + time;
        let mut slowest = Duration::ZERO;
        while self.now() < end {
            slowest = slowest.max(self.call(sharing, len));
        }
        slowest
    }
}

/// A window of 512 KiB takes 210 ms on the path, and the next size twice that.
const SLOWEST_MAX: Duration = Duration::from_millis(240);
const CHUNK_LENS: [usize; 4] = [4_000, 16_000, 60_000, 64 << 10];

/// §5.12.6.
#[test]
fn a_window_stops_growing_when_it_has_filled_the_path() {
    for chunk_len in CHUNK_LENS {
        let slowest = Download::new(chunk_len).slowest_call(Sharing::default(), 1, 4_000 * MS);
        assert!(slowest <= SLOWEST_MAX, "{slowest:?} beside chunks of {chunk_len}");
    }
}

/// §5.16.6.
#[test]
fn finished_background_calls_widen_no_window() {
    for (len, pause) in [(1, Duration::ZERO), (1 << 20, 1_001 * MS)] {
        let mut download = Download::new(64 << 10);
        download.call(BACKGROUND, len);
        download.path.pair.pass(pause);

        let slowest = download.slowest_call(Sharing::default(), 1, 4_000 * MS);
        assert!(slowest <= SLOWEST_MAX, "{slowest:?} after a call of {len} bytes");
    }
}

/// §5.16.6. The calls add up to several times 64 KiB.
#[test]
fn a_trickle_of_background_calls_widens_no_window() {
    let slowest = Download::new(64 << 10).slowest_call(BACKGROUND, 1_000, 20_000 * MS);
    assert!(slowest <= SLOWEST_MAX, "{slowest:?}");
}
