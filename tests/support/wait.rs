//! [`until`]: polls a condition in simulated time.

use std::time::Duration;

use chinwag_sim::World;

/// Waits until `condition` holds, as [`holds_by`] does. `goal` is the condition in words, such as
/// "the replica is ready".
///
/// # Panics
/// If the condition does not hold by `deadline`.
pub async fn until(
    world: &World,
    deadline: Duration,
    step: Duration,
    goal: &str,
    condition: impl AsyncFnMut() -> bool,
) {
    let holds = holds_by(world, deadline, step, condition).await;
    assert!(holds, "at the deadline of {deadline:?}, it is not true that {goal}");
}

/// Checks `condition` at once and then after each `step`, and returns whether it came to hold. The
/// last check is the first one that ends when [`World::now`] has reached `deadline`.
///
/// Use it instead of [`until`] to describe the state after a failure, or if the test goes on.
#[must_use = "the condition may not hold"]
pub async fn holds_by(
    world: &World,
    deadline: Duration,
    step: Duration,
    mut condition: impl AsyncFnMut() -> bool,
) -> bool {
    while !condition().await {
        if world.now() >= deadline {
            return false;
        }
        world.run_for(step).await;
    }
    true
}
