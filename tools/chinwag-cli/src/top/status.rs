//! The lines of `top` that summarise `chinwag status`.

use ratatui::style::Stylize as _;
use ratatui::text::{Line, Span};

use super::style;
use crate::output::printable;
use crate::status::screen::Screen;

/// Returns at most `room` lines: the verdict, the number of ready members, and the faults.
pub(super) fn lines(status: &Screen, room: usize) -> Vec<Line<'static>> {
    let verdict = match (&status.failure, &status.warning) {
        (Some(failure), _) => printable(failure).red().bold(),
        (None, Some(warning)) => printable(warning).yellow(),
        (None, None) => "every reported part can serve".green(),
    };
    let mut lines = vec![Line::from(verdict), Line::from(status.summary.clone())];
    lines.extend(status.faults().map(|[name, state, detail]| {
        Line::from(vec![
            Span::from(format!("{}  ", printable(name))),
            Span::styled(state.to_owned(), style(state)),
            Span::from(format!("  {}", printable(detail))),
        ])
    }));
    if lines.len() > room && room > 1 {
        lines[room - 1] = "`chinwag status` shows more".dim().into();
    }
    lines.push(Line::default());
    lines.truncate(room);
    lines
}
