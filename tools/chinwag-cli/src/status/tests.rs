mod cluster;
mod program;
mod refusals;
mod silence;
mod stalls;

use std::assert_matches;

use chinwag_admin::wire::{ConditionReport, NodeStatus, PartReport};
use chinwag_tokio::security::RefusalReason;
use chinwag_tokio::{Code, Status};

use super::cuts::Cuts;
use super::*;

/// Returns `base` with other values in some fields. Answers are `#[non_exhaustive]`, so a struct
/// expression cannot build them.
macro_rules! with {
    (@value $field:ident) => { $field };
    (@value $field:ident, $value:expr) => { $value };
    ($base:expr, { $($field:ident $(: $value:expr)?),* }) => {{
        let mut changed = $base;
        $(changed.$field = with!(@value $field $(, $value)?);)*
        changed
    }};
}

/// The report of a Raft replica that has these voters, and hears node 1 as its leader.
fn raft(sets: &[&[u64]]) -> PartReport {
    let name = "raft kv".into();
    let voters = sets.iter().map(|set| set.to_vec()).collect();
    with!(PartReport::default(), { name, voters, needs_leader: true, leader: Some(1) })
}

fn reports(parts: impl IntoIterator<Item = PartReport>) -> MemberState {
    MemberState::Reported(with!(NodeStatus::default(), { parts: Vec::from_iter(parts) }))
}

fn fails(code: Code) -> MemberState {
    MemberState::of(Err(Status::new(code, "")))
}

/// Returns the survey of members with the ids 1, 2 and so on.
fn survey(members: impl IntoIterator<Item = MemberState>) -> Survey {
    Survey { members: (1..).zip(members).collect(), left: Ids::new(), cuts: Cuts::default() }
}

fn screen(members: impl IntoIterator<Item = MemberState>, names: &Names) -> Screen {
    let survey = survey(members);
    Screen::new(&survey, &survey.parts(), names)
}

#[test]
fn a_part_is_judged_from_all_reports() {
    let three = || raft(&[&[1, 2, 3]]);
    let up = || reports([three()]);
    let old = || fails(Code::UnknownMethod);
    let silent = || fails(Code::DeadlineExceeded);
    let lacking = |id| reports([with!(three(), { missing: vec![id] })]);
    let leaderless = || reports([with!(three(), { leader: None })]);
    let joint = || reports([raft(&[&[1, 2, 3], &[1, 4, 5]])]);
    let newer = || reports([with!(raft(&[&[3]]), { version: (1, 0), leader: Some(3) })]);
    let too_few = || reports([with!(raft(&[&[1]]), { voters_min: 3 })]);
    let broken = || {
        let name = "raft kv".into();
        let reason = Some("its disk is full".into());
        let conditions =
            vec![with!(ConditionReport::default(), { name, reason, has_failed: true })];
        MemberState::Reported(with!(NodeStatus::default(), { conditions }))
    };
    for (members, row) in [
        ([up(), up(), up()], "ok|1|3/3|1||"),
        ([up(), up(), silent()], "degraded|1|2/3|0||missing: 3"),
        ([up(), up(), reports([])], "degraded|1|2/3|0||missing: 3"),
        ([lacking(3), up(), up()], "degraded|1|2/3|0||missing: 3"),
        ([up(), up(), lacking(3)], "degraded|1|2/3|0||missing: 3"),
        ([up(), silent(), silent()], "down|1|1/3|||no majority; missing: 2, 3"),
        ([silent(), up(), up()], "unknown||2/3|0||the tool cannot ask the leader; unknown: 1"),
        ([silent(), leaderless(), leaderless()], "down||2/3|0||no leader; missing: 1"),
        ([MemberState::Dead("refused".into()), up(), up()], "down||2/3|0||no leader; missing: 1"),
        ([old(), up(), up()], "degraded|1|2/3|0||unknown: 1"),
        ([up(), old(), old()], "unknown|1|1/3|||too few voters report; unknown: 2, 3"),
        ([joint(), joint(), joint()], "down|1|3/5|||no majority; missing: 4, 5"),
        ([up(), up(), newer()], "ok|3|1/1|0||"),
        ([too_few(), reports([]), reports([])], "down|1|1/3|||no majority"),
        ([broken(), broken(), broken()], "down|||||ready on no node"),
    ] {
        let screen = screen(members, &Names::default());
        assert_eq!(screen.parts.rows[0][1..].join("|"), row);
        assert_eq!(screen.failure.is_none(), row.starts_with("ok") || row.starts_with("degraded"));
    }
}

#[test]
fn nodes_that_cannot_report_are_never_healthy() {
    let screen = screen([Code::UnknownMethod, Code::UnknownService].map(fails), &Names::default());
    assert!(screen.members.rows.iter().all(|row| row[1] == "unknown"));
    assert!(screen.failure.is_some());
}

#[test]
fn members_that_refuse_the_secret_of_the_tool_are_not_taken_for_down() {
    let refuses = || {
        let why = format!("cannot connect to the peer: {}", RefusalReason::OtherSecret);
        MemberState::of(Err(Status::new(Code::Unavailable, why)))
    };
    let screen = screen([reports([raft(&[&[1, 2, 3]])]), refuses(), refuses()], &Names::default());
    assert_eq!(screen.failure.as_deref(), Some("raft kv may be unable to serve"));
    assert_eq!(screen.warning, None);
}

#[test]
fn hundreds_of_shards_with_long_names_take_a_few_short_rows() {
    let shard = |number: u64| {
        with!(raft(&[&[1, 2, 3]]), {
            name: format!("raft kv shard {number}"),
            missing: if number == 70 { vec![2, 3] } else { Vec::new() },
            leader: Some(1 + number % 3)
        })
    };
    let mut names = Names::default();
    names.add(2.into(), "checkout-service-in-europe-7d9f8b6c4-x2k9q");
    let screen = screen([(); 3].map(|()| reports((0..256).map(shard))), &names);
    let rows = Vec::from_iter(screen.parts.rows.iter().map(|row| row[..4].join("|")));
    let down = "raft kv shard 70|down|checkout-…b6c4-x2k9q|1/3";
    assert_eq!(rows, [down, "raft kv shards 0-69,71-255|ok|3 nodes|3/3"]);
    assert_eq!(screen.failure.as_deref(), Some("raft kv shard 70 cannot serve"));
    let even = Vec::from_iter((0..256).step_by(2).map(|number| shard(number).name));
    assert_eq!(screen::titles(even.iter().map(|it| &**it)), "raft kv shards 0,2,4 +125");
}

#[test]
fn absent_members_may_hide_a_part() {
    let client = || reports([]);
    let dead = || MemberState::Dead("refused".into());
    let names = Names::default();
    let most = screen([dead(), dead(), fails(Code::DeadlineExceeded), client()], &names);
    assert!(most.failure.is_some_and(|why| why.starts_with("3 of 4 members")));
    let few = screen([dead(), client(), client()], &names);
    assert!(few.failure.is_none() && few.warning.is_some_and(|it| it.contains("only on 1 ")));
    assert_eq!(screen([client()], &names).warning, None);
}

#[test]
fn the_verdict_names_the_degraded_parts() {
    let up = || reports([raft(&[&[1, 2, 3]])]);
    let dead = || MemberState::Dead("refused".into());
    for (members, state, text) in [
        (vec![up(), up(), up()], "ok", "every reported part can serve"),
        (vec![up(), up(), dead()], "degraded", "degraded, but serving: raft kv"),
        // The third voter has left.
        (vec![up(), up()], "degraded", "degraded, but serving: raft kv"),
        (vec![up(), dead(), dead()], "down", "raft kv cannot serve"),
    ] {
        let headline = screen(members, &Names::default()).headline;
        assert_eq!((headline.state, &*headline.text), (state, text));
    }
}

#[test]
fn a_departure_causes_a_warning_beside_voters_that_do_not_report() {
    let up = || reports([raft(&[&[1, 2, 3]])]);
    let dead = || MemberState::Dead("refused".into());
    let silent = || fails(Code::DeadlineExceeded);
    for (members, text) in [
        ([up(), silent(), dead()], "there is no majority for raft kv"),
        ([up(), silent(), up()], "there may be no majority for raft kv"),
        ([fails(Code::UnknownMethod), reports([]), dead()], "the votes of node 1 are unknown"),
        ([silent(), reports([]), dead()], "the votes of node 1 are unknown"),
    ] {
        let survey = survey(members);
        let warnings = losses(&survey, &Found::new(&Names::default(), 1.into(), ""), Part::leave);
        assert_matches!(&warnings[..], [only] if only.contains(text), "{warnings:?}");
    }
}

#[test]
fn a_departure_is_refused_only_if_it_certainly_ends_a_majority() {
    let up = || reports([raft(&[&[1, 2, 3]])]);
    let pair = || reports([raft(&[&[1, 2]])]);
    let dead = || MemberState::Dead("refused".into());
    let silent = || fails(Code::DeadlineExceeded);
    for (case, members, id, is_refused) in [
        ("a voter to spare", [up(), up(), up()], 2, false),
        ("the last majority", [up(), up(), dead()], 2, true),
        ("a voter that cannot report", [up(), fails(Code::UnknownMethod), dead()], 2, true),
        ("two voters", [pair(), pair(), reports([])], 2, true),
        ("no voter", [pair(), pair(), reports([])], 3, false),
        ("a dead node", [up(), up(), dead()], 3, false),
        ("a silent node", [up(), silent(), dead()], 2, false),
        ("a silent voter may be slow", [up(), up(), silent()], 2, false),
        ("no majority before", [up(), dead(), dead()], 1, false),
        ("no known majority before", [up(), silent(), dead()], 1, false),
    ] {
        let survey = survey(members);
        let member = Found::new(&Names::default(), id.into(), "");
        for depart in [Part::leave, Part::lose] {
            assert_eq!(objection(&survey, &member, depart).is_some(), is_refused, "{case}");
        }
    }
}

#[test]
fn a_majority_must_reach_each_other() {
    let five = || raft(&[&[1, 2, 3, 4, 5]]);
    let leaderless = || with!(five(), { needs_leader: false, leader: None });
    // Of the voters 2 to 4, only 3 reaches both others.
    for (report, stopped, spare) in [
        (five(), &[][..], Some(2)),
        (five(), &[3, 5], Some(0)),
        (five(), &[1, 5], None),
        (leaderless(), &[1, 5], Some(0)),
        (leaderless(), &[1, 3], Some(0)),
    ] {
        let mut survey = survey([(); 5].map(|()| reports([report.clone()])));
        survey.cuts.insert(4, 2);
        let mut part = survey.parts().remove(0);
        assert_eq!(screen::detail(&part, &Names::default()), "no link between 2 and 4");
        stopped.iter().for_each(|id| part.lose(*id));
        assert_eq!(part.spare(), spare, "without {stopped:?}");
    }
}
