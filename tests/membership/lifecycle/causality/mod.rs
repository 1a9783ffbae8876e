//! The clock puts every effect after its cause, on each way that data travels (`docs/clock.md`).
//!
//! A node whose wall clock is ahead takes a timestamp and tells another, which then takes one.

mod scene;
mod ways;
mod witness;

use std::time::Duration;

use chinwag_sim::{World, check, millis};

use self::scene::{Round, Scene, Setting};
use self::ways::Way;

const SKEWS: [Duration; 3] = [millis(1), millis(20), millis(400)];

const SOON: Duration = millis(30);
/// After this time, the registry and topics have moved their streams off a replaced connection.
const AFTER_THE_MOVE: Duration = millis(700);

/// Each row has a setting, the pause before each cause, and the ways to try.
const TABLE: [(Setting, Duration, &[Way]); 7] = [
    (Setting::Guests, SOON, &Way::OF_CALLS),
    (Setting::Guests, SOON, &[Way::Metadata]),
    (Setting::Members, SOON, &Way::OF_CALLS),
    (Setting::Members, SOON, &Way::OF_MEMBERS),
    (Setting::ReplacedConnections, SOON, &Way::OF_CALLS),
    (Setting::ReplacedConnections, SOON, &[Way::Topic, Way::Registry]),
    (Setting::ReplacedConnections, AFTER_THE_MOVE, &[Way::Topic, Way::Registry]),
];

#[test]
#[ignore = "slow"]
fn every_effect_is_stamped_after_its_cause() {
    for skew in SKEWS {
        check(0..1, |world| try_every_way(world, skew));
    }
}

async fn try_every_way(world: World, skew: Duration) {
    let mut scene = Scene::start(&world, skew).await;
    let mut disordered = Vec::new();

    for (setting, pause, ways) in TABLE {
        for &way in ways {
            let (cause, effect) = way.carry(&mut scene, Round { setting, pause }).await;
            if effect <= cause {
                disordered.push((setting, way));
            }
        }
    }

    assert!(disordered.is_empty(), "at {skew:?}, effects precede their causes: {disordered:?}");
}
