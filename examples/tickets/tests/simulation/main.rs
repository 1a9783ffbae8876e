mod gapless;
mod servers;
mod unique;

chinwag::sim::simulate_system!(); // also simulates `std::time` and randomness

#[test]
fn no_number_is_drawn_twice() {
    chinwag::sim::check(0..5, |world| {
        world.must_reach("drawn, but not answered");
        unique::story(world)
    });
}

#[test]
fn no_number_is_skipped() {
    chinwag::sim::check(1..6, gapless::story);
}
