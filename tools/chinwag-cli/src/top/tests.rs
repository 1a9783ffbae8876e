use std::collections::BTreeSet;

use chinwag_tokio::NodeId;
use ratatui::Terminal;
use ratatui::backend::TestBackend;

use super::table::rate;
use super::*;
use crate::load::Load;
use crate::scene::{Change, SceneMember};

/// Returns the lines drawn on a terminal of 80 columns and 24 rows.
fn drawn(screen: &mut Screen) -> Vec<String> {
    drawn_within(screen, 80, 24)
}

fn drawn_within(screen: &mut Screen, width: u16, height: u16) -> Vec<String> {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("there is a screen");
    terminal.draw(|frame| screen.draw(frame)).expect("drawn");
    let text = terminal.backend().to_string();
    text.lines().map(|line| line.trim_matches('"').trim_end().to_owned()).collect()
}

fn member(id: u64, load: Option<Load>) -> SceneMember {
    SceneMember {
        id,
        id_word: id.to_string(),
        name_word: format!("db-{id}"),
        state: if load.is_some() { "alive" } else { "suspect" }.into(),
        addr: "10.0.0.1:7000".into(),
        data_center: "eu".into(),
        since_ms: 1_000,
        load,
        ..SceneMember::default()
    }
}

#[test]
fn eighty_columns_show_members_their_load_and_events() {
    let load = Load { inbound: 1_203.4, outbound: 3.5, failed: 2.0, open: 4, p99_us: Some(15_000) };
    let gone = SceneMember {
        id: 3,
        id_word: "3".into(),
        name_word: "db-3\u{1b}[2J".into(),
        state: "dead".into(),
        since_ms: 60_000,
        ..SceneMember::default()
    };
    let died = Change {
        at_ms: 60_000,
        event: "died",
        id: 3,
        name: "db-3".into(),
        title: "db-3 (3)".into(),
        death: "refused, seen by 1 and 2".into(),
    };
    let scene = Scene {
        version: 1,
        is_reached: true,
        cluster: "shop".into(),
        now_ms: 62_000,
        members: vec![member(1, Some(load)), member(2, None)],
        gone: vec![gone],
        events: [died].into(),
        ..Scene::default()
    };
    let mut screen = Screen { scene: scene.into(), ..Screen::default() };
    let lines = drawn(&mut screen);
    let expected =
        "\x20shop   2 members, 1 gone   1203 calls/s                                 q quits
ID NAME     DC STATE   UPTIME      IN/s   OUT/s FAILED/s  OPEN      P99
1  db-1     eu alive   1m 1s       1203     3.5      2.0     4   15.0ms
2  db-2     eu suspect 1m 1s          -       -        -     -        -
3  db-3�[2J    dead    2s ago         -       -        -     -        -

EVENTS, UTC
00:01:00  node db-3 (3) died: refused, seen by 1 and 2";
    assert_eq!(lines[..8].join("\n"), expected);

    let scene = Scene { is_reached: false, ..Scene::clone(&screen.scene) };
    screen.scene = scene.into();
    assert!(drawn(&mut screen)[0].contains("no member answers; the last known state is:"));

    let scene = Scene { is_refused: true, ..Scene::clone(&screen.scene) };
    screen.scene = scene.into();
    assert!(drawn(&mut screen)[0].contains("the members refuse the tool; the last known state"));
}

#[test]
fn a_silent_member_has_no_uptime() {
    let silent = SceneMember { state: "alive".into(), status: Some("silent"), ..member(1, None) };
    let scene = Scene { version: 1, now_ms: 62_000, members: vec![silent], ..Scene::default() };
    let lines = drawn(&mut Screen { scene: scene.into(), ..Screen::default() });
    let cells = Vec::from_iter(lines[2].split_whitespace());
    assert_eq!(cells[..5], ["1", "db-1", "eu", "silent", "-"]);
}

#[test]
fn no_calls_are_zero_and_lost_events_are_counted() {
    let members = vec![member(1, None)];
    let scene = Scene { version: 1, is_reached: true, events_lost: 7, members, ..Scene::default() };
    let lines = drawn(&mut Screen { scene: scene.into(), ..Screen::default() });
    assert!(lines[0].contains("1 member   0 calls/s"), "{}", lines[0]);
    assert!(lines.contains(&"EVENTS, UTC: 7 lost".to_owned()), "{lines:#?}");
}

#[test]
fn more_members_than_rows_are_scrolled() {
    let members = (1..=40).map(|id| member(id, None)).collect();
    let scene = Scene { members, ..Scene::default() };
    let mut screen = Screen { scene: scene.into(), ..Screen::default() };
    let first =
        |screen: &mut Screen| drawn(screen)[2].split_whitespace().next().expect("an id").to_owned();
    let press = |screen: &mut Screen, code| screen.press(KeyEvent::from(code));
    assert_eq!(first(&mut screen), "1");
    assert!(drawn(&mut screen)[0].contains("scrolls"));
    assert!(!press(&mut screen, KeyCode::Down));
    assert_eq!(first(&mut screen), "2");
    press(&mut screen, KeyCode::End);
    assert_eq!(first(&mut screen), (41 - screen.rows).to_string());
    press(&mut screen, KeyCode::Up);
    assert_eq!(first(&mut screen), (40 - screen.rows).to_string(), "the end is where it is shown");
    press(&mut screen, KeyCode::Home);
    assert_eq!(first(&mut screen), "1");
}

/// A screen with 100 members, whose ids are made from their names.
fn named(name: impl Fn(u64) -> String) -> Screen {
    let load =
        Load { inbound: 12_345.0, outbound: 678.0, failed: 9.5, open: 432, p99_us: Some(101) };
    let members = (100..200).map(|at| {
        let name = name(at);
        let id = NodeId::from_name(&name).get();
        SceneMember { id, id_word: id.to_string(), name_word: name, ..member(at, Some(load)) }
    });
    let members = members.collect();
    let scene = Scene { version: 1, is_reached: true, now_ms: 2_000, members, ..Scene::default() };
    Screen { scene: scene.into(), ..Screen::default() }
}

#[test]
fn a_narrow_screen_drops_whole_columns_and_keeps_names_apart() {
    let cells = [
        ("DC", "eu"),
        ("STATE", "alive"),
        ("UPTIME", "1s"),
        ("IN/s", "12345"),
        ("OUT/s", "678"),
        ("FAILED/s", "9.5"),
        ("OPEN", "432"),
        ("P99", "101.0µs"),
    ];
    let pods = named(|at| format!("checkout-service-7d9f8b6c4-x2{at}"));
    let hosts = named(|at| format!("ip-10-0-3-{at}.eu-central-1.compute.internal"));
    for mut screen in [pods, hosts] {
        for width in (14..130).step_by(5) {
            let lines = drawn_within(&mut screen, width, 110);
            let words = |at: usize| lines[at].split_whitespace().collect::<Vec<_>>();
            assert_eq!(words(1).len(), words(2).len(), "{width}: {:#?}", &lines[..3]);
            for shown in words(1).into_iter().zip(words(2)) {
                assert!(matches!(shown.0, "ID" | "NAME") || cells.contains(&shown), "{shown:?}");
            }
            let column = words(1).iter().position(|it| *it == "NAME").expect("it always stays");
            let names: BTreeSet<_> = (2..102).map(|at| words(at)[column]).collect();
            assert_eq!(names.len(), 100, "{width}: {names:?}");
            assert!(width < 80 || words(1).len() >= 9, "{width}: {}", lines[1]);
            assert_eq!(lines[0].contains("123"), lines[0].contains("1234500 calls/s"));
        }
        for width in 1..14 {
            assert_eq!(drawn_within(&mut screen, width, 3).len(), 3);
        }
    }
}

#[test]
fn three_keys_end_the_view() {
    let mut screen = Screen::default();
    let interrupt = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
    for key in [KeyCode::Char('q').into(), KeyCode::Esc.into(), interrupt] {
        assert!(screen.press(key), "{key:?}");
    }
    assert!(!screen.press(KeyCode::Char('c').into()));
}

#[test]
fn a_rate_is_short() {
    for (number, text) in
        [(0.0, "0"), (0.25, "0.2"), (12.4, "12"), (99_999.0, "99999"), (1_234_567.0, "1235k")]
    {
        assert_eq!(rate(number), text);
    }
}
