use std::collections::VecDeque;

use super::*;

const BATCH_LEN: u32 = 64 << 10;

/// Keeps the windows of `shards` full for a minute, on one link with `bandwidth` bytes a second and
/// an endless queue. Returns the most bytes that were in flight.
fn peak_len(shards: usize, bandwidth: u32, round_trip_ms: u64) -> usize {
    let budget = Arc::<InflightBudget>::default();
    let mut windows = Vec::from_iter((0..shards).map(|_| InflightWindow::new(budget.clone(), 2)));
    let mut flights = VecDeque::new();
    let mut now = Instant::ZERO;
    let mut link_free_at = now;
    let mut peak = 0;
    while now < Instant::ZERO + Duration::from_mins(1) {
        for (shard, window) in windows.iter_mut().enumerate() {
            while window.has_room() {
                link_free_at =
                    link_free_at.max(now) + Duration::from_secs(1) * BATCH_LEN / bandwidth;
                let answered_at = link_free_at + Duration::from_millis(round_trip_ms);
                flights.push_back((
                    shard,
                    window.handle_send(BATCH_LEN as usize, now),
                    answered_at,
                ));
            }
        }
        peak = peak.max(flights.len() * BATCH_LEN as usize);

        let (shard, flight, answered_at) = flights.pop_front().expect("no window is ever closed");
        now = answered_at;
        windows[shard].handle_success(flight, now);
    }
    drop(windows);
    assert!(lock(&budget.0).is_empty(), "all borrowed bytes are returned");
    peak
}

#[test]
fn a_thin_link_borrows_nothing_and_a_near_one_at_most_a_batch() {
    assert_eq!(peak_len(1, 500_000, 40), OWN_LEN);
    assert!(peak_len(1, 5_000_000, 1) <= OWN_LEN + BATCH_LEN as usize);
}

#[test]
fn a_far_link_is_filled_and_its_queue_stays_short() {
    let time = peak_len(1, 5_000_000, 150) as f64 / 5e6;
    assert!((0.15..0.35).contains(&time), "{time} s of data are in flight");
}

#[test]
fn all_shards_together_borrow_no_more_than_one() {
    for shards in [1, 16] {
        assert_eq!(peak_len(shards, 100_000_000, 150), shards * OWN_LEN + BUDGET_LEN);
    }
}

#[test]
fn a_rate_lengthens_parts_only_for_a_second_after_an_answer_has_checked_it() {
    const SECOND: Duration = Duration::from_secs(1);
    let at = |ms| Instant::ZERO + Duration::from_millis(ms);
    let mut window = InflightWindow::new(Arc::default(), 2);
    let confirm = |window: &mut InflightWindow, len, sent_ms, answered_ms| {
        let flight = window.handle_send(len, at(sent_ms));
        window.handle_success(flight, at(answered_ms));
    };

    confirm(&mut window, 250_000, 5_000, 5_125);
    assert_eq!(window.len_within(SECOND, at(6_124)), 2_000_000);
    assert_eq!(window.len_within(SECOND, at(6_125)), OWN_LEN);

    confirm(&mut window, 100, 7_000, 7_001);
    assert_eq!(window.len_within(SECOND, at(7_001)), OWN_LEN, "a small write shows no rate");

    confirm(&mut window, 200_000, 8_000, 8_125);
    assert_eq!(window.len_within(SECOND, at(8_125)), 2_000_000, "a timely answer agrees");

    confirm(&mut window, 200_000, 20_000, 20_800);
    assert_eq!(window.len_within(SECOND, at(20_800)), OWN_LEN, "the link has become thin");
}
