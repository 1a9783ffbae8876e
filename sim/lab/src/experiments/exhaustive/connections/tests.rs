//! What the search over connections finds: that nothing gets stuck (`docs/protocol.md` §5.12.10).
//! `tests/planted/run credit` shows that something does without any one rule of credit.

use super::*;

/// §5.12.10: searches each scenario of calls up to `states_max` states. That covers the small
/// scenarios completely, and the others in part.
#[test]
#[ignore = "slow"]
fn no_order_of_any_story_gets_stuck() {
    let mut complete = 0;
    for story in stories() {
        let calm = Search { hurries: 0, drops: 0, states_max: 800, ..Search::default() };
        for wanted in [Search { states_max: 300, ..Search::default() }, calm] {
            let found = search(&story, &wanted);
            assert_eq!((found.stuck, &found.order), (0, &None), "{}", story.name);
            assert!(found.states >= 50 && found.merged > 20, "{}: {found:?}", story.name);
            assert!(found.ends > 0, "{}: {found:?}", story.name);
            complete += usize::from(found.is_complete);
        }
    }
    assert!(complete >= 4, "only {complete} were searched to their end");
}

/// §5.12.10
#[test]
#[ignore = "slow"]
fn the_story_of_each_rule_is_searched_to_its_end() {
    for defect in Defect::ALL {
        let of = |story: &Story| story.needs == Some(defect);
        let story = stories().into_iter().rfind(of).expect("each has one");
        let calm = Search { hurries: 0, drops: 0, states_max: 50_000, ..Search::default() };
        let found = search(&story, &calm);
        assert_eq!((found.stuck, found.is_complete), (0, true), "with the rule {defect:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_search_is_the_same_again() {
    let story = &stories()[1];
    let wanted = Search { states_max: 300, ..Search::default() };
    let one = search(story, &wanted);
    let other = search(story, &wanted);
    assert_eq!((one.states, one.steps, one.merged), (other.states, other.steps, other.merged));
}

/// The search caches the result of each step. This test compares the cached results with those of
/// the real state machines, along random paths.
#[test]
#[ignore = "slow"]
fn a_remembered_step_is_what_the_machines_do() {
    let search = Search::default();
    let mut rng = chinwag_core::rng::Rng::new(1);
    for story in stories() {
        let (mut steps, first) = Steps::new(&story, &search);
        for _ in 0..4 {
            let mut pair = pair::Pair::new(&story, &search);
            let mut state = first;
            let mut way = Vec::new();
            while !state.is_over() {
                let possible: Vec<Act> = ACTS.into_iter().filter(|&act| state.can(act)).collect();
                let act = possible[rng.index(possible.len())];
                way.push(act);
                pair.act(act);
                state = steps.after(&way, state);
                assert_eq!(state, pair.summary(state.hurries_left), "{}: {way:?}", story.name);
            }
        }
    }
}
