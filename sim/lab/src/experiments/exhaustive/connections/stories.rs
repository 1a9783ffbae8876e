//! The scenarios of the flow-control search: the calls that each end makes, and their limits.

use std::time::Duration;

use chinwag_core::rpc::Config;

/// A flow-control bug that the patch of the same name in `tests/planted/credit` plants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Defect {
    /// A request that exceeds the receiver's budget waits there, instead of being refused.
    BudgetIsWaitedFor,
    /// A call waits for capacity without a time limit.
    RoomWaitHasNoEnd,
    /// The window for answers is not opened, so untaken answers block later ones.
    UntakenStays,
    /// A chunk may be longer than the memory reserved for its stream.
    ChunkExceedsReserve,
    /// No memory is reserved for a stream.
    NoReserve,
    /// Calls that wait for capacity count against the limit on bytes that wait for the socket.
    OneLimitForAll,
    /// One-way messages stay unconfirmed after their handlers have begun.
    WindowStaysShut,
    /// A sender that waits for request budget does not ask its peer for a capacity report.
    NobodyAsks,
    /// The first request at each nesting depth may not exceed the request budget.
    NoRoomForDeeper,
}

impl Defect {
    /// The list of all defects.
    pub const ALL: [Self; 9] = [
        Self::BudgetIsWaitedFor,
        Self::RoomWaitHasNoEnd,
        Self::UntakenStays,
        Self::ChunkExceedsReserve,
        Self::NoReserve,
        Self::OneLimitForAll,
        Self::WindowStaysShut,
        Self::NobodyAsks,
        Self::NoRoomForDeeper,
    ];
}

/// A call or message that one end sends to the other.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ask {
    /// A call of `len` bytes that starts a chain of `count` nested calls back, each of `len` bytes.
    Hops { count: u8, len: usize },
    /// A plain call of `len` bytes that is retried when it fails, up to `ASKS_MAX` attempts.
    Stubborn { len: usize },
    /// A call whose answer has `thousands` × 1,000 bytes. The caller takes it only if `is_taken`.
    Fetch { thousands: u8, is_taken: bool },
    /// A bidirectional stream of `chunks` chunks of `len` bytes, which the handler echoes.
    /// `declared` is the chunk limit that the call declares.
    Echo { chunks: u8, len: usize, declared: u32 },
    /// A one-way message of `len` bytes, whose sender waits for capacity. Its handler drops it in a
    /// later step than it begins. If `is_dropped`, the receiver has no memory for the message at
    /// first, so it must be repeated.
    Send { len: usize, is_dropped: bool },
}

/// A scenario of the search: the configuration of both ends, and the calls that each makes.
#[derive(Clone, Debug)]
pub struct Story {
    /// A short description of the story.
    pub name: &'static str,
    pub(super) config: Config,
    /// The calls and messages of the dialler, and those of the acceptor.
    pub(super) asks: [&'static [Ask]; 2],
    /// Whether the scenario succeeds only if no call fails.
    pub(super) is_strict: bool,
    /// The planted defect that makes this scenario get stuck, if there is one.
    pub needs: Option<Defect>,
}

/// A body length that counts against the request budget: more than 8 KiB.
const LARGE: usize = 8_500;

/// Returns a configuration with the smallest limits. Keepalives are so far off that only
/// flow-control timers fire.
fn tiny() -> Config {
    let far = Duration::from_secs(1_000_000);
    Config {
        message_len_max: 10_000,
        request_budget: 0,
        stream_reserve_max: 0,
        stream_pool_max: 0,
        stream_window: 0,
        response_window: 0,
        keepalive_calls: far,
        keepalive_idle: far,
        keepalive_timeout: far,
        ..Config::default()
    }
}

/// A stream that takes the only call slot, and two calls that wait for the slot.
const WAITS_FOR_A_STREAM: &[Ask] = &[
    Ask::Echo { chunks: 3, len: 30_000, declared: 0 },
    Ask::Stubborn { len: 50_000 },
    Ask::Stubborn { len: 50_000 },
];

/// Returns all scenarios: at least one for each flow-control rule, and mixes of all kinds of calls.
pub fn stories() -> Vec<Story> {
    let mut all = of_calls();
    all.extend(of_streams());
    all.push(one_sided_wait());
    all.extend(without_refusals());
    all.extend(with_channels());
    all
}

fn of_calls() -> Vec<Story> {
    use Ask::{Fetch, Hops};
    vec![
        Story {
            name: "nested calls from both ends, larger than the budget together",
            config: tiny(),
            asks: [&[Hops { count: 2, len: LARGE }], &[Hops { count: 2, len: LARGE }]],
            is_strict: false,
            needs: Some(Defect::BudgetIsWaitedFor),
        },
        Story {
            name: "nested calls from both ends, more than there are slots",
            config: Config { in_flight_max: 1, ..tiny() },
            asks: [&[Hops { count: 2, len: 10 }], &[Hops { count: 2, len: 10 }]],
            is_strict: false,
            needs: Some(Defect::RoomWaitHasNoEnd),
        },
        Story {
            name: "answers larger than their window, of which nobody takes the first",
            config: Config { message_len_max: 20_000, ..tiny() },
            asks: [
                &[
                    Fetch { thousands: 18, is_taken: false },
                    Fetch { thousands: 9, is_taken: true },
                    Fetch { thousands: 9, is_taken: true },
                ],
                &[],
            ],
            is_strict: false,
            needs: Some(Defect::UntakenStays),
        },
        Story {
            name: "two answers in fragments, each longer than their window",
            config: Config { message_len_max: 60_000, fragment_len: 0, ..tiny() },
            asks: [
                &[Fetch { thousands: 40, is_taken: true }, Fetch { thousands: 40, is_taken: true }],
                &[],
            ],
            is_strict: false,
            needs: None,
        },
    ]
}

fn of_streams() -> Vec<Story> {
    use Ask::{Echo, Fetch, Hops};
    vec![
        Story {
            name: "a stream from each end, and no pool",
            config: tiny(),
            asks: [
                &[Echo { chunks: 2, len: LARGE, declared: 9_000 }],
                &[Echo { chunks: 2, len: LARGE, declared: 9_000 }],
            ],
            is_strict: false,
            needs: Some(Defect::NoReserve),
        },
        Story {
            name: "chunks that are longer than what is declared",
            config: Config { message_len_max: 20_000, ..tiny() },
            asks: [
                &[Echo { chunks: 1, len: 18_000, declared: 9_000 }],
                &[Echo { chunks: 1, len: 10, declared: 9_000 }],
            ],
            is_strict: false,
            needs: Some(Defect::ChunkExceedsReserve),
        },
        Story {
            name: "calls that wait for the slot of a stream",
            config: one_slot(Duration::from_secs(1_000)),
            asks: [WAITS_FOR_A_STREAM, WAITS_FOR_A_STREAM],
            is_strict: false,
            needs: Some(Defect::OneLimitForAll),
        },
        Story {
            name: "a call, a nested call and a stream, from both ends",
            config: Config { in_flight_max: 2, ..tiny() },
            asks: [
                &[Hops { count: 1, len: LARGE }, Echo { chunks: 1, len: 100, declared: 100 }],
                &[Fetch { thousands: 9, is_taken: true }],
            ],
            is_strict: false,
            needs: None,
        },
        Story {
            name: "one chunk from each end, and no pool",
            config: tiny(),
            asks: [&[Echo { chunks: 1, len: LARGE, declared: 9_000 }]; 2],
            is_strict: false,
            needs: Some(Defect::NoReserve),
        },
    ]
}

/// Returns a scenario in which only one end waits for a stream's slot, small enough to search
/// completely. No timer ends the wait, so the stream must make progress by itself.
fn one_sided_wait() -> Story {
    Story {
        name: "calls of one end that wait for the slot of a stream",
        config: one_slot(Duration::from_secs(10_000)),
        asks: [WAITS_FOR_A_STREAM, &[]],
        is_strict: false,
        needs: Some(Defect::OneLimitForAll),
    }
}

fn without_refusals() -> Vec<Story> {
    use Ask::{Echo, Fetch, Hops, Send};
    const LONG: Ask = Send { len: LARGE, is_dropped: false };
    const SHORT: Ask = Send { len: 10, is_dropped: false };
    const CALL: Ask = Hops { count: 0, len: LARGE };
    const STREAM: Ask = Echo { chunks: 1, len: 100, declared: 40_000 };
    let story = |name, config, asks, needs| Story { name, config, asks, is_strict: true, needs };
    vec![
        story(
            "a chain of calls that is larger than the budget, and a call that crosses it",
            tiny(),
            [&[Hops { count: 4, len: LARGE }], &[Hops { count: 0, len: 10 }]],
            Some(Defect::NoRoomForDeeper),
        ),
        story(
            "chains of calls from both ends, larger than the budget together",
            tiny(),
            [&[Hops { count: 2, len: LARGE }]; 2],
            None,
        ),
        story(
            "more chains than a depth has slots",
            Config { in_flight_max: 4, ..tiny() },
            [&[Hops { count: 1, len: 10 }; 4], &[]],
            None,
        ),
        story(
            "one-way messages that wait for the budget, with a small one between them",
            tiny(),
            [&[LONG, SHORT, LONG], &[]],
            Some(Defect::NobodyAsks),
        ),
        story(
            "one-way messages from both ends",
            tiny(),
            [&[SHORT, SHORT]; 2],
            Some(Defect::WindowStaysShut),
        ),
        story(
            "calls and one-way messages that share the budget, and a large answer",
            tiny(),
            [&[LONG, CALL, LONG, CALL], &[Fetch { thousands: 9, is_taken: false }]],
            None,
        ),
        story(
            "streams that wait for their reserves",
            Config {
                message_len_max: 40_000,
                room_wait_max: Duration::from_secs(10_000),
                ..tiny()
            },
            [&[STREAM, STREAM], &[]],
            None,
        ),
    ]
}

fn with_channels() -> Vec<Story> {
    const LONG: Ask = Ask::Send { len: LARGE, is_dropped: false };
    const SHORT: Ask = Ask::Send { len: 10, is_dropped: false };
    const LONG_DROPPED: Ask = Ask::Send { len: LARGE, is_dropped: true };
    const SHORT_DROPPED: Ask = Ask::Send { len: 10, is_dropped: true };
    const CALL: Ask = Ask::Hops { count: 0, len: LARGE };
    let story = |name, asks| Story { name, config: tiny(), asks, is_strict: true, needs: None };
    vec![
        story("a channel from each end", [&[SHORT, SHORT], &[SHORT]]),
        story(
            "a channel that repeats three messages, because the second is dropped",
            [&[SHORT, SHORT_DROPPED, SHORT], &[]],
        ),
        story(
            "a call that shares the budget with a channel, of which a large message is dropped",
            [&[LONG_DROPPED, CALL, LONG], &[]],
        ),
    ]
}

fn one_slot(room_wait_max: Duration) -> Config {
    Config {
        in_flight_max: 1,
        message_len_max: 64 * 1024,
        stream_reserve_max: 4 << 20,
        outbound_len_max: 0,
        room_wait_max,
        ..tiny()
    }
}
