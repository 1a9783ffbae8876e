use alloc::vec;
use core::time::Duration;

use super::*;
use crate::id::{Epoch, NodeId};
use crate::rpc::{Code, Config, Fingerprint, Headers, Loss, MethodName};
use crate::time::{Instant, Now, WallTime};

const MIB: usize = 1 << 20;
const GROUP: Group = Group(1);

fn at(millis: u64) -> Now {
    Now { mono: Instant::ZERO + Duration::from_millis(millis), wall: WallTime::from_nanos(1 << 60) }
}

fn message(len: usize) -> Message {
    let name = MethodName { service: "s", method: "m", fingerprint: Fingerprint::new(1) };
    let body = vec![0; len].into();
    Message { name, headers: Headers::new(), body, attachments: vec![] }
}

fn label(number: u64, is_oldest: bool) -> Label {
    Label { mailbox: MailboxId::SHARED, number, is_oldest }
}

/// A channel of a node to itself, with its receiver.
struct Local {
    channel: Channel,
    intake: Intake,
}

impl Local {
    fn new() -> Self {
        let channel = Channel::new(&Config::default(), MailboxId::SHARED, 7);
        Self { channel, intake: Intake::default() }
    }

    fn join(&mut self, len: usize) -> SenderPlace {
        let place = self.channel.join(at(0).mono, GROUP, &message(len)).expect("nothing is shed");
        self.channel.pump(at(0), &mut Carrier::Local);
        place
    }

    fn settle_one(&mut self, refusal: Option<Code>) {
        let (number, _) = self.channel.read().expect("one is kept");
        self.intake.settle(number, refusal);
        self.channel.handle_receipt(at(0).mono, self.intake.receipt());
        self.channel.pump(at(0), &mut Carrier::Local);
    }
}

/// §5.6.3.
#[test]
fn an_intake_takes_the_next_number_or_a_higher_one_that_is_the_oldest() {
    let mut intake = Intake::default();
    intake.take(label(4, true));
    for (number, is_oldest, expected) in [
        (3, true, Arrival::Copy),
        (4, false, Arrival::Copy),
        (5, false, Arrival::Next),
        (6, false, Arrival::Early),
        (6, true, Arrival::Next),
        (u64::MAX, true, Arrival::Next),
    ] {
        assert_eq!(intake.judge(label(number, is_oldest)), expected, "{number}, {is_oldest}");
    }
}

/// §5.6.1.
#[test]
fn the_windows_hold_a_megabyte_of_small_messages_and_eight_of_large_ones() {
    for (len, count) in [(0, MIB / 128), (8_064, 128), (MIB, 8), (16 * MIB, 1)] {
        let mut channel = Local::new().channel;
        let message = message(len);
        let mut accepted = 0;
        while channel.has_room(GROUP, &message, &mut Carrier::Local) {
            channel.accept(at(0).mono, message.clone());
            accepted += 1;
        }
        assert_eq!(accepted, count, "of {len} bytes");
    }
    assert!(!Local::new().channel.has_room(GROUP, &message(0), &mut Carrier::None));
}

/// §5.6.1.
#[test]
fn senders_are_called_in_order_and_room_is_held_for_a_second() {
    let mut local = Local::new();
    let places = [4 * MIB, 4 * MIB, 4 * MIB, 0].map(|len| local.join(len));
    let standings = |channel: &Channel| places.map(|place| channel.standing(place));
    use Standing::{Behind, First, Void, Waiting};
    assert_eq!(standings(&local.channel), [First, Behind, Waiting, Waiting]);
    assert!(!local.channel.has_room(GROUP, &message(0), &mut Carrier::Local), "nobody overtakes");
    assert_eq!(local.channel.poll_timeout(), Some(at(1_000).mono));
    local.channel.handle_timeout(at(1_000).mono);
    local.channel.pump(at(1_000), &mut Carrier::Local);
    assert_eq!(standings(&local.channel), [Void, Void, First, Behind]);
    places.into_iter().for_each(|place| local.channel.leave(place));
    assert!(local.channel.is_idle() && local.channel.end() == 7, "nothing was accepted");
}

/// §5.6.1.
#[test]
fn a_called_sender_is_passed_only_by_those_of_other_groups() {
    let mut local = Local::new();
    let [first, second] = [0, 0].map(|len| local.join(len));
    let passes = |group| local.channel.has_room(group, &message(0), &mut Carrier::Local);
    assert_eq!([GROUP, Group(2)].map(passes), [false, true]);
    assert_eq!([first, second].map(|place| local.channel.is_behind(place)), [false, true]);
    local.channel.park(second);
    local.channel.leave(first);
    assert_eq!(local.channel.take_promoted(), [second]);

    // Without a carrier, the parked sender keeps its place in the queue indefinitely.
    local.channel.park(second);
    local.channel.pump(at(0), &mut Carrier::None);
    local.channel.handle_timeout(at(9_000).mono);
    local.channel.pump(at(9_000), &mut Carrier::Local);
    assert_eq!(local.channel.take_promoted(), [second]);
    assert_eq!(local.channel.standing(second), Standing::First);
}

/// §5.6.1.
#[test]
fn messages_that_are_queued_later_do_not_keep_a_waiting_sender_out() {
    let mut local = Local::new();
    local.channel.queue(at(0).mono, message(8 * MIB));
    let place = local.join(MIB);
    local.channel.queue(at(0).mono, message(8 * MIB));
    assert_eq!(local.channel.standing(place), Standing::Waiting);
    local.settle_one(None);
    assert_eq!(local.channel.standing(place), Standing::First);
}

/// §5.6.6.
#[test]
fn each_loss_is_reported_once_with_its_cause() {
    let mut local = Local::new();
    (0..5).for_each(|_| local.channel.queue(at(0).mono, message(0)));
    local.channel.pump(at(0), &mut Carrier::Local);
    local.settle_one(Some(Code::SchemaMismatch));
    local.settle_one(None);
    local.channel.give_up(Loss::Gone);
    let refused = Lost { code: Some(Code::SchemaMismatch), ..Lost::new(1, Loss::Dropped) };
    let expected = [Some(refused), Some(Lost::new(3, Loss::Gone)), None];
    assert_eq!(expected.map(|_| local.channel.poll_loss()), expected);
    assert_eq!(local.channel.settled(), 12);
}

/// §5.6.4.
#[test]
fn the_oldest_records_without_connection_or_message_are_forgotten() {
    let origin = |id| Origin { id: NodeId::new(id), nonce: 1, to: Epoch::new(1) };
    let mut records = Records::<bool>::new(&Config { methods_max: 1, ..Config::default() }, 0);
    let mut visit = |id, has_waiting, stays: bool| {
        let token = records.connect(origin(id));
        assert!(records.channel(origin(id), MailboxId::SHARED, || has_waiting).is_some());
        assert!(records.channel(origin(id), MailboxId::of_service("a"), || false).is_none());
        if !stays {
            records.disconnect(origin(id), |&has_waiting| has_waiting);
        }
        token
    };
    let before = [visit(0, false, true), visit(1, true, false), visit(2, false, false)];
    (3..10_000).for_each(|id| _ = visit(id, false, false));
    assert_eq!(visit(2, false, false), before[2], "there is room for it");
    (10_000..30_000).for_each(|id| _ = visit(id, false, false));
    let is_kept = [0_u8, 1, 2].map(|id| visit(id.into(), false, false) == before[usize::from(id)]);
    assert_eq!(is_kept, [true, true, false]);
}
