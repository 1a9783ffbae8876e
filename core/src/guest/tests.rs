use alloc::format;
use alloc::vec;

use super::*;
use crate::id::Epoch;

fn member(id: u64) -> Member {
    let addr = format!("10.0.0.{id}:7000").parse().expect("an address");
    Member::new(NodeId::new(id), Epoch::new(1), addr)
}

fn view_of(source: Member, members: Vec<Member>) -> Snapshot {
    Snapshot { version: 1, local: source, members, gone: Vec::new() }
}

fn hear(view: &mut View, received: &Snapshot) -> Vec<Event> {
    let chunks = whole(received, Now::default())
        .flat_map(|chunk| view.handle_chunk(Now::default(), &chunk).expect("well formed"));
    chunks.collect()
}

/// Returns the members that result from applying `events` to `before`.
fn folded(before: &Snapshot, events: &[Event]) -> Vec<Member> {
    let mut members: BTreeMap<_, _> =
        before.members().iter().map(|member| (member.id, member.clone())).collect();
    for member in events.iter().filter_map(Event::member) {
        match member.state.is_live() {
            true => members.insert(member.id, member.clone()),
            false => members.remove(&member.id),
        };
    }
    members.into_values().collect()
}

/// §5.15.3.
#[test]
fn a_view_is_sent_in_chunks_and_is_there_when_the_last_has_come() {
    for count in [0, 1, 62, 63, 64, 200] {
        let received = view_of(member(1), (2..2 + count).map(|id| member(id % 200 + 2)).collect());
        let mut view = View::new(member(0));
        let chunks: Vec<_> = whole(&received, Now::default()).collect();
        let (last, first) = chunks.split_last().expect("there is one at least");
        for chunk in first {
            assert!(view.handle_chunk(Now::default(), chunk).expect("well formed").is_empty());
            assert_eq!((view.source(), view.snapshot().live()), (None, 0), "{count}");
        }
        let events = view.handle_chunk(Now::default(), last).expect("well formed");
        assert!(events.iter().all(|event| matches!(event, Event::Joined(_))));
        assert_eq!(view.source(), Some(NodeId::new(1)));
        let snapshot = view.snapshot();
        assert_eq!(snapshot.live(), received.live(), "the guest itself is not counted");
        assert!(chunks.iter().all(|chunk| chunk.len() < 64 * 1024));
    }
}

/// §5.15.4.
#[test]
fn changes_are_emitted_as_a_member_would_hear_them() {
    let mut view = View::new(member(0));
    hear(&mut view, &view_of(member(1), vec![member(2), member(3)]));
    let suspect = Member { state: State::Suspect, ..member(2) };
    let back = Member { incarnation: Incarnation::new(1), ..member(2) };
    let says =
        Member { metadata: Metadata::new().with("a", "b").expect("it fits"), ..back.clone() };
    let again = Member { epoch: Epoch::new(2), ..member(2) };
    let death = Death::new(Cause::Refused, [NodeId::new(7), NodeId::new(9)]);
    let dead = Member { state: State::Dead, death: Some(death.into()), ..again.clone() };
    let left = Member { state: State::Left, ..member(3) };
    for (member, name) in [
        (suspect, Some("suspected")),
        (back, Some("recovered")),
        (says.clone(), Some("updated")),
        (says, None),
        (again, Some("died")),
        (dead.clone(), Some("died")),
        (dead, None),
        (left, Some("left")),
    ] {
        let before = view.snapshot();
        let is_live = member.state.is_live();
        let death = member.death.clone();
        let events = view.handle_chunk(Now::default(), &changes(&[member])).expect("well formed");
        let received = events.last().and_then(Event::member).filter(|_| !is_live);
        assert!(received.is_none_or(|received| received.death == death), "{received:?}");
        assert_eq!(events.first().map(Event::name), name);
        assert_eq!(folded(&before, &events), view.snapshot().members());
        assert_eq!(view.snapshot().version() > before.version(), name.is_some());
    }
    assert_eq!(view.snapshot().live(), 1);
}

/// §5.15.5.
#[test]
fn the_view_of_the_next_source_replaces_that_of_the_one_before() {
    let mut view = View::new(member(0));
    hear(&mut view, &view_of(member(1), vec![member(2), member(3)]));
    view.lose_source();
    assert_eq!(view.snapshot().live(), 3, "what is known stays");
    assert_eq!(
        view.handle_chunk(Now::default(), &changes(&[member(4)])),
        Err(Malformed),
        "nobody's change"
    );
    let before = view.snapshot();
    let events = hear(&mut view, &view_of(member(2), vec![member(3), member(4)]));
    assert_eq!(events.iter().map(Event::name).collect::<Vec<_>>(), ["died", "joined"]);
    assert_eq!(folded(&before, &events), view.snapshot().members());
    assert_eq!(view.source(), Some(NodeId::new(2)));
}

#[test]
fn whatever_comes_the_view_stays_whole() {
    let received = view_of(member(1), vec![member(2), member(3)]);
    let chunk = whole(&received, Now::default()).next().expect("one");
    for len in 0..chunk.len() {
        let mut view = View::new(member(0));
        let _ = view.handle_chunk(Now::default(), &chunk[..len]);
        assert!(view.snapshot().live() <= 3);
        for flipped in 0..=u8::MAX {
            let mut chunk = chunk.clone();
            chunk[len] = flipped;
            let _ = view.handle_chunk(Now::default(), &chunk);
            assert!(view.snapshot().members().is_sorted_by_key(|member| member.id));
        }
    }
    // A later version adds fields to each member.
    let mut later = vec![BEGINS | ENDS];
    let mut reader = Reader::new(&chunk[1..]);
    while let Some(record) = reader.slice() {
        put::slice(&mut later, &[record, b"more"].concat());
    }
    let mut view = View::new(member(0));
    assert_eq!(view.handle_chunk(Now::default(), &later).expect("it is skipped").len(), 3);
}

/// §5.15.3.
#[test]
fn the_latest_deaths_are_sent_with_their_causes_and_ages() {
    let now = Now::default();
    let death = Death::new(Cause::Refused, [NodeId::new(1)]);
    let mut source = view_of(member(1), vec![member(2)]);
    source.gone.extend((0..300).map(|at| {
        let id = NodeId::new(1_000 + at);
        let death = Some(death.clone().into());
        let dead = Member { id, state: State::Dead, death, ..member(3) };
        GoneMember::new(dead, now, Duration::from_secs(300 - at))
    }));
    let mut view = View::new(member(0));
    for chunk in whole(&source, now) {
        let events = view.handle_chunk(now, &chunk).expect("well formed");
        assert!(events.iter().all(|event| matches!(event, Event::Joined(_))));
    }
    assert_eq!(view.snapshot().gone(), &source.gone[300 - GONE_MAX..]);
    assert_eq!(view.snapshot().members(), [member(1), member(2)]);
    let back = Member { id: NodeId::new(1_299), ..member(3) };
    let left = Member { state: State::Left, ..member(2) };
    view.handle_chunk(now, &changes(&[back, left.clone()])).expect("well formed");
    let latest = [source.gone[298].clone(), GoneMember::new(left, now, Duration::ZERO)];
    assert_eq!(view.snapshot().gone()[GONE_MAX - 2..], latest);
}
