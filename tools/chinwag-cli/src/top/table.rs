//! The table of `top`. A cell is never cut, because the rest of a figure reads as another figure.
//! A narrow screen shortens the names and drops whole columns.

use std::collections::BTreeSet;
use std::time::Duration;

use ratatui::layout::Constraint;
use ratatui::style::Stylize as _;
use ratatui::text::{Line, Span};
use ratatui::widgets::{Row, Table};

use super::{heading, style};
use crate::load::Load;
use crate::names::is_short;
use crate::output::{age, printable, quoted, width};
use crate::scene::{Scene, SceneMember};

/// Names are shortened to this width before a column with figures is dropped.
const NAME_WIDTH_MIN: usize = 20;

/// The kinds of columns, in the order in which they are dropped.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Id,
    DataCenter,
    Age,
    Open,
    Outbound,
    P99,
    Failed,
    Inbound,
    State,
    Name,
}

/// The columns from left to right, with their headings and least widths.
const COLUMNS: [(Kind, &str, usize); 10] = [
    (Kind::Id, "ID", 2),
    (Kind::Name, "NAME", 4),
    (Kind::DataCenter, "DC", 2),
    (Kind::State, "STATE", 7),
    (Kind::Age, "UPTIME", 8),
    (Kind::Inbound, "IN/s", 7),
    (Kind::Outbound, "OUT/s", 7),
    (Kind::Failed, "FAILED/s", 8),
    (Kind::Open, "OPEN", 5),
    (Kind::P99, "P99", 8),
];

struct Column {
    kind: Kind,
    heading: &'static str,
    cells: Vec<Span<'static>>,
    width: usize,
}

/// Returns the table of all members for a screen that is `room` wide.
pub(super) fn of(scene: &Scene, room: usize) -> Table<'static> {
    let members: Vec<_> = scene.members.iter().chain(&scene.gone).collect();
    let columns = COLUMNS.map(|(kind, heading, width_min)| {
        let cells: Vec<_> = members.iter().map(|member| cell(kind, member, scene.now_ms)).collect();
        let width = cells.iter().map(Span::width).fold(width_min, usize::max);
        Column { kind, heading, cells, width }
    });
    let has_long_ids = members.iter().any(|member| !is_short(member.id.into()));
    let columns = fit(columns.into(), room, has_long_ids);
    let row = |cell: &dyn Fn(&Column) -> Span<'static>| {
        Row::new(columns.iter().map(|column| match column.kind {
            Kind::Id | Kind::Name | Kind::DataCenter | Kind::State | Kind::Age => {
                cell(column).into()
            }
            _ => Line::from(cell(column)).right_aligned(),
        }))
    };
    let rows = (0..members.len()).map(|at| row(&|column| column.cells[at].clone()));
    let widths = columns.iter().map(|column| u16::try_from(column.width).unwrap_or(u16::MAX));
    Table::new(rows, widths.map(Constraint::Length))
        .header(row(&|column| column.heading.into()).style(heading()))
}

/// Drops columns and shortens the names until the rest fits into `room`.
fn fit(mut columns: Vec<Column>, room: usize, has_long_ids: bool) -> Vec<Column> {
    let is_name = |column: &Column| column.kind == Kind::Name;
    // The width of the other columns, each with the gap beside it.
    let others = |columns: &[Column]| -> usize {
        columns.iter().filter(|column| !is_name(column)).map(|column| column.width + 1).sum()
    };
    let name_width = columns.iter().find(|column| is_name(column)).map_or(0, |name| name.width);
    if has_long_ids && others(&columns) + name_width > room {
        columns.retain(|column| column.kind != Kind::Id);
    }
    while columns.len() > 1 && others(&columns) + name_width.min(NAME_WIDTH_MIN) > room {
        let first = columns.iter().map(|column| column.kind).min();
        columns.retain(|column| Some(column.kind) != first);
    }
    let name_room = room.saturating_sub(others(&columns));
    if let Some(names) =
        columns.iter_mut().find(|column| is_name(column) && column.width > name_room)
    {
        let whole: Vec<&str> = names.cells.iter().map(|cell| &*cell.content).collect();
        names.cells = shorten_all(&whole, name_room).into_iter().map(Span::from).collect();
        names.width = name_room;
    }
    columns
}

/// Shortens all long names at the same position, choosing one that keeps them distinct if possible.
/// The first attempt keeps more of the end, where the names of pods differ.
fn shorten_all(names: &[&str], room: usize) -> Vec<String> {
    let cut = |head| names.iter().map(|name| shorten(name, room, head)).collect::<Vec<_>>();
    let distinct = BTreeSet::from_iter(names).len();
    let mut tries = std::iter::once(room / 3).chain(0..room).map(cut);
    tries.find(|cut| BTreeSet::from_iter(cut).len() == distinct).unwrap_or_else(|| cut(room / 3))
}

/// Returns `name` within `room`: its first `head` columns, an ellipsis, and its end.
fn shorten(name: &str, room: usize, head: usize) -> String {
    if width(name) <= room {
        return name.to_owned();
    }
    let take = |letters: &mut dyn Iterator<Item = char>, mut room: usize| -> Vec<char> {
        let mut fits = |letter: &char| {
            let left = room.checked_sub(width(letter.encode_utf8(&mut [0; 4])));
            left.inspect(|left| room = *left).is_some()
        };
        letters.take_while(|letter| fits(letter)).collect()
    };
    let start = take(&mut name.chars(), head);
    let end = take(&mut name.chars().rev(), room.saturating_sub(head + 1));
    start.into_iter().chain(['…']).chain(end.into_iter().rev()).collect()
}

fn cell(kind: Kind, member: &SceneMember, now_ms: u64) -> Span<'static> {
    let SceneMember { id_word, name_word, data_center, since_ms, load, .. } = member;
    let age = || age(Duration::from_millis(now_ms.saturating_sub(*since_ms)));
    let state = member.shown_state();
    match (kind, *load) {
        (Kind::Id, _) => id_word.clone().into(),
        // The column of ids may be dropped.
        (Kind::Name, _) if name_word.is_empty() => id_word.clone().dim(),
        (Kind::Name, _) => printable(name_word).into(),
        (Kind::DataCenter, _) => quoted(data_center, &[]).into(),
        (Kind::State, _) => Span::styled(printable(state), style(state)),
        (Kind::Age, _) if matches!(state, "dead" | "left") => format!("{} ago", age()).into(),
        // A member that does not answer may have stopped.
        (Kind::Age, _) if member.status == Some("silent") => "-".dim(),
        (Kind::Age, _) => age().into(),
        (_, None) => "-".dim(),
        (Kind::Inbound, Some(load)) => rate(load.inbound).into(),
        (Kind::Outbound, Some(load)) => rate(load.outbound).into(),
        (Kind::Failed, Some(Load { failed, .. })) if failed > 0.0 => rate(failed).red(),
        (Kind::Failed, Some(load)) => rate(load.failed).into(),
        (Kind::Open, Some(load)) => load.open.to_string().into(),
        (Kind::P99, Some(Load { p99_us: None, .. })) => "-".into(),
        (Kind::P99, Some(Load { p99_us: Some(micros), .. })) => {
            format!("{:.1?}", Duration::from_micros(micros)).into()
        }
    }
}

/// Returns a number per second in few characters.
pub(super) fn rate(rate: f64) -> String {
    match rate {
        0.0 => "0".into(),
        ..10.0 => format!("{rate:.1}"),
        ..100_000.0 => format!("{rate:.0}"),
        _ => format!("{:.0}k", rate / 1_000.0),
    }
}
