//! The checkpoints that a release has saved in the store (`tests/upgrade/golden/README.md`).

use std::path::Path;

use chinwag_sim::{check, secs, step};

use super::rig::{KEYS, Rig, Size, empty, shards};

/// The length of the one key whose state needs several parts.
const LONG_KEY_LEN: usize = 600_000;

#[test]
fn the_checkpoints_of_the_release_load_and_are_continued() {
    check(0..1, |world| async move {
        let rig = Rig::new(&world, Size::with_store(1), |parts| {
            Ok(shards(parts.slots.clone().keep_with_checkpoints(parts.store(), secs(1), empty)?))
        });
        let rig = rig.await;
        rig.stop(&[0]).await;

        let file =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("upgrade/golden/2667ce1b/checkpoints.redb");
        world.disk(0).write("s", std::fs::read(file).expect("golden")).expect("written");
        // The tokens of leases come from the wall clock, and must exceed those in the file.
        world.now_goes_wrong().clock(0, step(secs(86_400)));

        for sum in [8, 9] {
            rig.start(0).await;
            assert_eq!(rig.count_at(1, sum).await, KEYS);
            assert_eq!(rig.add(&"k".repeat(LONG_KEY_LEN), 1).await, sum);
            rig.stop(&[0]).await;
        }
    });
}
