//! `top`: the status, the members and their calls, live in a terminal.

mod status;
mod table;

use std::io::{self, IsTerminal as _};
use std::sync::Arc;
use std::time::Duration;

use ratatui::crossterm::event::{self, Event as Input, KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, TableState};
use ratatui::{DefaultTerminal, Frame};
use tokio::sync::watch;

use crate::output::{moment, printable};
use crate::scene::{Scene, interrupted, observe};
use crate::session::{Failure, Session};

/// The interval between redraws while no key is pressed.
const DRAW_EVERY: Duration = Duration::from_millis(250);
/// The minimum height of the event list, in lines.
const EVENTS_MIN: u16 = 5;

/// Fails unless stdout is a terminal.
pub(crate) fn check_terminal() -> Result<(), Failure> {
    if io::stdout().is_terminal() {
        return Ok(());
    }
    let why = "`top` draws in a terminal, and the output is none: `members` and `stats` print text";
    Err(Failure::Refused(why.into()))
}

pub(crate) async fn run(session: &Session) -> Result<(), Failure> {
    let scenes = observe(session);
    // This also installs a panic hook that restores the terminal.
    let mut terminal = ratatui::try_init().map_err(Failure::System)?;
    let ended = tokio::select! {
        ended = show(&mut terminal, scenes) => ended,
        () = interrupted() => Ok(()),
    };
    ended.and(ratatui::try_restore().map_err(Failure::System))
}

async fn show(
    terminal: &mut DefaultTerminal,
    mut scenes: watch::Receiver<Arc<Scene>>,
) -> Result<(), Failure> {
    let mut screen = Screen::default();
    loop {
        terminal.draw(|frame| screen.draw(frame)).map_err(Failure::System)?;
        let key = tokio::task::spawn_blocking(next_key).await;
        let key = key.map_err(io::Error::other).and_then(|key| key).map_err(Failure::System)?;
        if key.is_some_and(|key| screen.press(key)) {
            return Ok(());
        }
        if scenes.has_changed().is_err() {
            return Err(Failure::Refused("the connection to the cluster has ended".into()));
        }
        screen.scene = scenes.borrow_and_update().clone();
    }
}

/// Waits up to [`DRAW_EVERY`] for a key press.
fn next_key() -> io::Result<Option<KeyEvent>> {
    if !event::poll(DRAW_EVERY)? {
        return Ok(None);
    }
    match event::read()? {
        Input::Key(key) if key.is_press() => Ok(Some(key)),
        _ => Ok(None),
    }
}

#[derive(Default)]
struct Screen {
    scene: Arc<Scene>,
    /// The index of the first visible member.
    offset: usize,
    /// The number of member rows that fitted in the last draw.
    rows: usize,
}

impl Screen {
    /// Handles a key press, and returns whether to quit.
    fn press(&mut self, key: KeyEvent) -> bool {
        let page = self.rows.max(1);
        self.offset = match key.code {
            KeyCode::Char('q') | KeyCode::Esc => return true,
            KeyCode::Char('c') if key.modifiers == KeyModifiers::CONTROL => return true,
            KeyCode::Up => self.offset.saturating_sub(1),
            KeyCode::Down => self.offset.saturating_add(1),
            KeyCode::PageUp => self.offset.saturating_sub(page),
            KeyCode::PageDown => self.offset.saturating_add(page),
            KeyCode::Home => 0,
            KeyCode::End => usize::MAX,
            _ => self.offset,
        };
        false
    }

    fn draw(&mut self, frame: &mut Frame<'_>) {
        let members = self.scene.members.len() + self.scene.gone.len();
        let room = usize::from(frame.area().height / 3);
        let status =
            self.scene.status.as_ref().map_or_else(Vec::new, |screen| status::lines(screen, room));
        let [head, verdict, table, _, events] = Layout::vertical([
            Constraint::Length(1),
            Constraint::Length(u16::try_from(status.len()).unwrap_or(u16::MAX)),
            // The heading takes one more line.
            Constraint::Max(u16::try_from(members + 1).unwrap_or(u16::MAX)),
            Constraint::Length(1),
            Constraint::Min(EVENTS_MIN),
        ])
        .areas(frame.area());
        self.rows = usize::from(table.height.saturating_sub(1));
        self.offset = self.offset.min(members.saturating_sub(self.rows));
        self.draw_head(frame, head, members > self.rows);
        frame.render_widget(Paragraph::new(status), verdict);
        let mut state = TableState::new().with_offset(self.offset);
        frame.render_stateful_widget(table::of(&self.scene, table.width.into()), table, &mut state);
        let mut heading = Line::from("EVENTS, UTC").style(heading());
        if self.scene.events_lost > 0 {
            heading.push_span(format!(": {} lost", self.scene.events_lost).red());
        }
        let lines = self.scene.events.iter().map(|change| {
            let at = moment(change.at_ms * 1_000_000);
            let time = at.get(11..19).unwrap_or_default().to_owned();
            let death = if change.death.is_empty() { "" } else { ": " };
            let who = printable(&change.title);
            Line::from(vec![
                Span::from(time).dim(),
                Span::from(format!("  node {who} ")),
                Span::from(change.event).style(style(change.event)),
                Span::from(format!("{death}{}", printable(&change.death))),
            ])
        });
        let lines: Vec<Line<'_>> = std::iter::once(heading).chain(lines).collect();
        frame.render_widget(Paragraph::new(lines), events);
    }

    fn draw_head(&self, frame: &mut Frame<'_>, area: Rect, can_scroll: bool) {
        let Scene { version, cluster, members, gone, is_reached, .. } = &*self.scene;
        // The `sum` of no numbers is -0.
        let loads = members.iter().filter_map(|member| member.load);
        let calls = loads.fold(0.0, |calls, load| calls + load.inbound);
        let gone = if gone.is_empty() { String::new() } else { format!(", {} gone", gone.len()) };
        let live = match members.len() {
            1 => "1 member".to_owned(),
            live => format!("{live} members"),
        };
        let counts = Span::from(format!("  {live}{gone}"));
        let state = match (version, is_reached) {
            (0, _) => vec!["  asking the members".into()],
            (_, true) if members.iter().all(|member| member.error.is_some()) => {
                vec![counts, "   calls unknown".into()]
            }
            (_, true) => vec![counts, format!("   {calls:.0} calls/s").into()],
            (_, false) if self.scene.is_refused => {
                vec!["  the members refuse the tool".red(), "; the last known state is:".red()]
            }
            (_, false) => vec!["  no member answers".red(), "; the last known state is:".red()],
        };
        let mut line = Line::from(format!(" {} ", printable(cluster)).bold().reversed());
        line.extend(state);
        // Parts are dropped whole, so that no number loses digits.
        while line.width() > area.width.into() && line.spans.len() > 1 {
            line.spans.pop();
        }
        let keys = if can_scroll { " ↑↓ scrolls  q quits" } else { " q quits" }.dim();
        if line.width() + keys.width() <= area.width.into() {
            frame.render_widget(Line::from(keys).right_aligned(), area);
        }
        frame.render_widget(line, area);
    }
}

fn heading() -> Style {
    Style::new().bold().underlined()
}

/// Returns the style of a state or an event. The text is clear without the colour too.
fn style(word: &str) -> Style {
    match word {
        "ok" | "alive" | "joined" | "recovered" => Style::new().fg(Color::Green),
        "suspect" | "suspected" | "unready" | "waiting" | "degraded" | "unknown" => {
            Style::new().fg(Color::Yellow)
        }
        "dead" | "died" | "silent" | "failed" | "down" => Style::new().fg(Color::Red),
        _ => Style::new(),
    }
}

#[cfg(test)]
mod tests;
