//! The stores with which the operator's runs begin.

use chinwag_tests::cases::{Case, case, combine, in_turn};

use super::Size;
use crate::deployment::Shape;

/// A function that returns the data centre of a host.
type Site = fn(u32) -> &'static str;

#[derive(Clone, Copy)]
pub(super) struct Setup {
    pub(super) size: Size,
    pub(super) replicas: u32,
    pub(super) site: Site,
    /// The size of the smallest quorum.
    pub(super) fewest: usize,
}

/// Returns the cases of one kind of run.
pub(super) fn setups(size: Size) -> Vec<Case<Setup>> {
    let limits = [case("a minimum if the size allows", [0, 1], 2), case("no minimum", [2], 1)];
    let stores = combine(&replicas(size), &sites(size), |replicas, site| (replicas, site));

    combine(&stores, &limits, |(replicas, site), fewest| {
        // A quorum of two comes with `replicas_at_least(3)`, which a smaller store never meets.
        let fewest = if replicas < 3 { 1 } else { fewest };
        Setup { size, replicas, site, fewest }
    })
}

fn replicas(size: Size) -> Vec<Case<u32>> {
    match size {
        Size::Usual => in_turn("replicas", [3, 5, 4, 3, 7]),
        Size::Small => in_turn("replicas", [1, 3, 2, 1]),
        Size::Sick => in_turn("replicas", [3, 5, 3, 5, 4]),
        Size::TwoSites => in_turn("replicas", [4]),
        Size::Unmounted => in_turn("replicas", [3, 4, 5]),
        Size::NewWriters => in_turn("replicas", [3]),
        Size::OldVolumes => in_turn("replicas", [3, 4, 3, 5]),
        Size::Wan => in_turn("replicas", [3, 3, 3, 3, 3, 3, 5, 5, 5]),
    }
}

fn sites(size: Size) -> Vec<Case<Site>> {
    let one: Site = Shape::new(1, 1).site;
    let two: Site = |host| ["east", "west"][host as usize % 2];
    let two_uneven: Site = |host| ["east", "west", "east"][host as usize % 3];
    let three: Site = |host| ["east", "west", "north"][host as usize % 3];
    let three_uneven: Site = |host| ["east", "west", "east", "west", "north"][host as usize % 5];

    if size == Size::TwoSites {
        return vec![case("two sites", [0], two)];
    }

    vec![
        case("one site", [0, 4, 5], one),
        case("two sites", [1], two),
        case("two uneven sites", [2], two_uneven),
        case("three sites", [3], three),
        case("three uneven sites", [6], three_uneven),
    ]
}
