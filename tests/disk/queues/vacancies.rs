//! The order of a queue in which callers give up.

use std::time::Duration;

use chinwag::extension::Queue;
use chinwag::protocol::time::Instant;

/// Lets ten requests arrive, of which those in `lost` give up after a second. Returns the order in
/// which the others begin, `seconds` after the arrival.
fn order(lost: &[usize], seconds: u64) -> Vec<usize> {
    let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
    let mut queue = Queue::default();
    let tickets = [(); 10].map(|()| queue.ticket(1, at(0)));
    for ticket in tickets {
        queue.push(ticket, Vec::new());
    }
    for &number in lost {
        queue.handle_loss(tickets[number], at(1));
        queue.remove(tickets[number]);
    }
    let mut order = Vec::new();
    while let Some(next) = queue.poll_next(at(seconds)) {
        queue.begin(next);
        order.extend(tickets.iter().position(|it| *it == next));
    }
    order
}

#[test]
fn the_newest_requests_take_only_vacant_places() {
    assert_eq!(order(&[0, 1], 1), [2, 3, 4, 5, 6, 7, 8, 9], "two losses are no overload");
    assert_eq!(order(&[0, 1, 2, 3], 1), [9, 8, 4, 5, 6, 7], "a vacancy is used once");
    assert_eq!(order(&[2, 3, 4], 1), [0, 1, 9, 5, 6, 7, 8], "a vacancy waits for its turn");
    assert_eq!(order(&[0, 1, 2, 3], 2), [4, 5, 6, 7, 8, 9], "vacancies expire");
}
