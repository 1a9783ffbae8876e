//! An accepted one-way message begins once and in order, or its loss is reported.

use std::pin::pin;

use chinwag::{CallInfo, Code, Config, Interceptor, Raw, Role, Status};
use chinwag_sim::fault::Quality;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::log::Log;
use futures_util::FutureExt as _;
use futures_util::future::{Either, join, join_all, select};

use super::{
    Actor, ActorClient, Journal, Pair, Parcel, Worker, WorkerClient, assert_in_order, work,
};

/// Twice as many small messages as a window holds.
const MANY: u32 = 16_000;

/// Returns `len` bytes that begin with `number`.
fn numbered(number: u32, len: usize) -> Raw {
    let mut bytes = vec![0; len];
    bytes[..4].copy_from_slice(&number.to_le_bytes());
    bytes.into()
}

/// Sends `count` messages of 8,000 bytes, of which 130 fill the window, and flushes.
async fn store_all(worker: &WorkerClient, count: u32) -> Result<(), Status> {
    for number in 0..count {
        worker.store(&numbered(number, 8_000)).await?;
    }
    worker.0.flush().await
}

#[test]
#[ignore = "slow"]
fn a_send_that_loses_a_race_has_sent_nothing() {
    check(0..2, |world| async move {
        let pair = Pair::start(&world).await;
        let (worker, mut number, mut lost_races) = (pair.worker(), 0, 0);
        while number < 300 {
            let (message, tick) = (numbered(number, 8_000), pair.caller.sleep(millis(3)));
            let mut send = pin!(worker.store(&message));
            let sent = match (&mut send).now_or_never() {
                Some(sent) => Some(sent),
                // The other branch is busy while room comes, and then wins.
                None if lost_races % 2 == 0 => pair.caller.sleep(millis(15)).map(|()| None).await,
                None => match select(pin!(tick), send).await {
                    Either::Left(_) => None,
                    Either::Right((sent, _)) => Some(sent),
                },
            };
            match sent {
                Some(sent) => number += sent.map(|()| 1).expect("accepted"),
                None => lost_races += 1,
            }
        }
        worker.0.flush().await.expect("all have begun");
        assert!(lost_races > 10);
        assert_in_order(&pair.journal.begun(), 300);
    });
}

#[test]
fn every_clone_that_lost_messages_is_told_and_the_loss_is_logged() {
    check(0..1, |world| async move {
        let (warnings, pair) = (Log::warnings(), Pair::start(&world).await);
        let first = pair.worker();
        first.note(&work(0, 0)).await.expect("accepted");
        first.0.flush().await.expect("it has begun");
        let clones = [first.clone(), first.clone()];
        pair.server.remove_service::<Worker>();
        for clone in &clones {
            clone.note(&work(1, 0)).await.expect("accepted");
        }
        for clone in &clones {
            clone.0.flush().await.expect_err("its message was refused");
            clone.0.flush().await.expect("it was told");
        }
        assert_ne!(warnings.of(1, "one-way message"), [""; 0]);
    });
}

struct Closed;

impl Interceptor for Closed {
    fn before(&self, _: &mut CallInfo) -> Result<(), Status> {
        Err(Status::new(Code::AppError, "closed"))
    }
}

#[test]
fn flush_reports_that_an_interceptor_refused_a_message_for_a_long_handler() {
    check(0..2, |world| async move {
        let pair = Pair::start(&world).await;
        pair.server.add_interceptor(Role::Inbound, Closed);
        for worker in [pair.worker(), WorkerClient(pair.server.client(pair.server.id()))] {
            worker.long(&work(0, 0)).await.expect("accepted");
            worker.0.flush().await.expect_err("it was refused");
        }
        assert_eq!(pair.journal.begun(), [0; 0]);
    });
}

#[test]
#[ignore = "slow"]
fn messages_stay_in_order_across_a_stall_that_ends_their_connection() {
    check(0..3, |world| async move {
        let pair = Pair::start(&world).await;
        let stall = async {
            world.run_for(millis(200)).await;
            let quality = Quality { no_streams: true, ..Quality::default() };
            world.now_goes_wrong().lasting(secs(16 + 30 * (world.seed() % 2))).links(quality);
        };
        assert_eq!(join(store_all(&pair.patient(), 300), stall).await.0, Ok(()));
        assert_in_order(&pair.journal.begun(), 300);
    });
}

#[test]
#[ignore = "slow"]
fn the_messages_of_a_guest_stay_in_order_across_a_reset() {
    check(0..3, |world| async move {
        let pair = Pair::start(&world).await;
        let guest = pair.guest().await;
        let worker = WorkerClient(guest.client(pair.server.id()));
        let reset = world.run_for(millis(200)).then(|()| pair.reset());
        assert_eq!(join(store_all(&worker, 300), reset).await.0, Ok(()));
        assert_in_order(&pair.journal.begun(), 300);
        guest.shutdown().await;
    });
}

#[test]
#[ignore = "slow"]
fn waiting_sends_outlast_a_reset() {
    check(0..3, |world| async move {
        let pair = Pair::start(&world).await;
        let reset = world.run_for(millis(200)).then(|()| pair.reset());
        assert_eq!(join(store_all(&pair.worker(), 300), reset).await.0, Ok(()));
        assert_in_order(&pair.journal.begun(), 300);
    });
}

#[test]
#[ignore = "slow"]
fn waiting_sends_outlast_a_key_rotation() {
    check(0..2, |world| async move {
        let pair = Pair::start(&world).await;
        let rotation = world.run_for(millis(200)).then(|()| pair.rotate());
        let worker = pair.worker();
        let backlog = async {
            // `one_way` fills the queue, so that the later sends wait during all three steps.
            for number in 0..600 {
                let message = numbered(number, 8_000);
                worker.0.request::<super::WorkerStore>(&message).send_one_way()?;
            }
            for number in 600..700 {
                worker.store(&numbered(number, 8_000)).await?;
            }
            worker.0.flush().await
        };
        assert_eq!(join(backlog, rotation).await.0, Ok(()));
        assert_in_order(&pair.journal.begun(), 700);
    });
}

#[test]
#[ignore = "slow"]
fn a_receiver_that_leaves_finishes_every_accepted_message() {
    check(0..6, |world| async move {
        let pair = Pair::start(&world).await;
        let (worker, mut accepted) = (pair.worker(), 0);
        let sends = async {
            while accepted < 200 && worker.job(&work(accepted, 30)).await.is_ok() {
                accepted += 1;
                world.run_for(millis(world.choose(2).into())).await;
            }
        };
        let delay = millis(20 + u64::from(world.choose(100)));
        join(sends, world.run_for(delay).then(|()| pair.server_leaves())).await;
        assert!(accepted > 10);
        assert_in_order(&pair.journal.begun(), accepted);
        assert_eq!(pair.journal.seen().finished.len(), accepted as usize);
        assert_eq!(worker.0.flush().await, Ok(()));
    });
}

#[test]
#[ignore = "slow"]
fn a_receiver_that_leaves_gets_the_messages_that_were_queued_beyond_the_window() {
    check(0..4, |world| async move {
        let pair = Pair::start(&world).await;
        let worker = pair.worker();
        worker.call(&work(0, 0)).await.expect("it connects");
        for number in 1..700 {
            worker.0.one_way(&Parcel { number, content: vec![0; 8_000] }).expect("queued");
        }
        pair.server_leaves().await;
        assert_in_order(&pair.journal.begun(), 700);
        assert_eq!(worker.0.flush().await, Ok(()));
    });
}

#[test]
fn a_sender_that_leaves_delivers_its_messages_across_resets_and_a_stall() {
    let resets = Quality { reset: 300_000, ..Quality::default() };
    let stall = Quality { no_streams: true, ..Quality::default() };
    for (quality, lasts) in [(resets, secs(3)), (stall, secs(20))] {
        check(0..3, move |world| async move {
            let pair = Pair::start(&world).await;
            for number in 0..100 {
                pair.worker().parcel(&Parcel { number, content: vec![] }).await.expect("accepted");
            }
            world.now_goes_wrong().lasting(lasts).links(quality);
            for number in 100..200 {
                pair.client().one_way(&Parcel { number, content: vec![] }).expect("queued");
            }
            pair.caller.leave().await.expect("it leaves");
            pair.caller.shutdown().await;
            assert_in_order(&pair.journal.begun(), 200);
        });
    }
}

#[test]
fn a_sender_that_leaves_does_not_wait_for_a_receiver_whose_process_has_ended() {
    check(0..3, |world| async move {
        let pair = Pair::start(&world).await;
        for number in 0..2 {
            pair.worker().job(&work(number, 60_000)).await.expect("accepted");
        }
        let start = world.now();
        let kill = async {
            world.run_for(secs(1)).await;
            world.now_goes_wrong().kill(1);
        };
        join(pair.caller.leave(), kill).await.0.expect("it leaves");
        assert!(world.now() - start < secs(5), "{:?}", world.now() - start);
    });
}

#[test]
#[ignore = "slow"]
fn two_hundred_senders_to_one_serial_handler_all_flush() {
    check(0..1, |world| async move {
        let pair = Pair::start(&world).await;
        let mut guests = Vec::new();
        // One host may have only so many connections of strangers.
        for index in 0..200 {
            guests.push(pair.guest_on(index % 2).await);
        }
        let senders = (0..).zip(&guests).map(|(number, guest)| {
            let worker = WorkerClient(guest.client(pair.server.id()));
            guest.runtime().spawn(async move {
                worker.job(&work(2 * number, 30)).await?;
                worker.job(&work(2 * number + 1, 30)).await?;
                worker.0.flush().await
            })
        });
        let failure = join_all(senders).await.into_iter().find_map(|it| it.expect("it ran").err());
        assert_eq!((failure, pair.journal.begun().len()), (None, 400));
        join_all(guests.iter().map(|guest| guest.shutdown())).await;
    });
}

/// With a small `held_max`, so that it takes few bytes to exhaust the node.
#[test]
#[ignore = "slow"]
fn large_messages_of_many_senders_arrive_although_the_receiver_lacks_memory() {
    check(0..1, |world| async move {
        let small = |builder: chinwag::Builder<_>| builder.held_max(16 << 20);
        let pair = Pair::start_with(&world, Config::lan(), small).await;
        let mut guests = Vec::new();
        for _ in 0..20 {
            guests.push(pair.guest().await);
        }
        let senders = (0..).zip(&guests).map(|(sender, guest)| {
            let worker = WorkerClient(guest.client(pair.server.id()));
            guest.runtime().spawn(async move {
                for number in 0..2 {
                    worker.store(&numbered(2 * sender + number, 1_000_000)).await?;
                }
                worker.0.flush().await
            })
        });
        let failure = join_all(senders).await.into_iter().find_map(|it| it.expect("it ran").err());
        assert_eq!(failure, None);
        let mut begun = pair.journal.begun();
        begun.sort_by_key(|number| number / 2);
        assert_in_order(&begun, 40);
        join_all(guests.iter().map(|guest| guest.shutdown())).await;
    });
}

#[test]
fn waiting_messages_go_to_the_present_instance_of_a_service() {
    check(0..2, |world| async move {
        let pair = Pair::start(&world).await;
        let (worker, successor) = (pair.worker(), Journal::new());
        for number in 0..100 {
            worker.job(&work(number, 10)).await.expect("accepted");
        }
        world.run_for(millis(305)).await;
        pair.server.remove_service::<Worker>();
        pair.server.add_service(Worker(successor.clone())).expect("added");
        let before = pair.journal.begun();
        worker.0.flush().await.expect("all have begun");
        assert_eq!(pair.journal.begun(), before);
        assert_in_order(&[before, successor.begun()].concat(), 100);
    });
}

#[test]
fn a_slow_service_with_its_own_mailbox_delays_no_other_service() {
    check(0..1, |world| async move {
        let pair = Pair::start(&world).await;
        let of_actor = Journal::new();
        pair.server.add_service(Actor(of_actor.clone())).expect("added");
        for from in [&pair.caller, &pair.server] {
            let (to, start) = (pair.server.id(), world.now());
            let (actor, worker) = (ActorClient(from.client(to)), WorkerClient(from.client(to)));
            for number in 0..60 {
                actor.job(&work(number, 1_000)).await.expect("accepted");
            }
            worker.note(&work(0, 0)).await.expect("accepted");
            worker.0.flush().await.expect("it has begun");
            assert!(world.now() - start < millis(100));
        }
        assert_eq!((pair.journal.begun().len(), of_actor.begun().len()), (2, 1));
    });
}

#[test]
fn a_slow_service_in_the_shared_mailbox_is_named_with_the_remedy() {
    check(0..1, |world| async move {
        let (warnings, pair) = (Log::warnings(), Pair::start(&world).await);
        for number in 0..2 {
            pair.worker().job(&work(number, 100_000)).await.expect("accepted");
        }
        world.run_for(secs(90)).await;
        let lines = warnings.of(pair.server.id().get(), "own_mailbox");
        assert!(matches!(&lines[..], [line] if line.contains("worker")), "{lines:?}");
    });
}

#[test]
#[ignore = "slow"]
fn dropped_sends_that_waited_send_nothing_and_free_their_place() {
    check(0..1, |world| async move {
        let pair = Pair::start(&world).await;
        let worker = pair.worker();
        worker.job(&work(0, 2_000)).await.expect("accepted");
        let sends = (1..=MANY).map(|number| {
            let (worker, runtime) = (worker.clone(), pair.caller.runtime());
            pair.caller.runtime().spawn(async move {
                let sent = runtime.timeout(secs(1), worker.job(&work(number, 0))).await;
                sent.ok().map(|accepted| accepted.map(|()| number).expect("accepted"))
            })
        });
        let sent = join_all(sends).await.into_iter().filter_map(|it| it.expect("it ran"));
        let mut accepted: Vec<_> = [0].into_iter().chain(sent).collect();
        assert!(accepted.len() < 10_000, "the others have waited");
        worker.job(&work(MANY + 1, 0)).await.expect("accepted");
        accepted.push(MANY + 1);
        worker.0.flush().await.expect("all have begun");
        let mut begun = pair.journal.begun();
        begun.sort_unstable();
        assert!(begun == accepted, "{} began, of {}", begun.len(), accepted.len());
    });
}
