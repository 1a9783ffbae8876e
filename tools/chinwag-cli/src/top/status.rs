//! The lines of `top` that summarise `chinwag status`.

use ratatui::style::Stylize as _;
use ratatui::text::{Line, Span};

use super::style;
use crate::output::printable;
use crate::status::screen::{Headline, Screen};

/// Returns at most `room` lines: the verdict, the number of ready members, the faults, and the
/// warning.
pub(super) fn lines(status: &Screen, room: usize) -> Vec<Line<'static>> {
    let Headline { state, text } = &status.headline;
    let verdict = Span::styled(printable(text), style(state)).bold();
    let mut lines = vec![Line::from(verdict), Line::from(status.summary.clone())];
    lines.extend(status.faults().map(|[name, state, detail]| {
        Line::from(vec![
            Span::from(format!("{}  ", printable(name))),
            Span::styled(state.to_owned(), style(state)),
            Span::from(format!("  {}", printable(detail))),
        ])
    }));
    lines.extend(status.warning.iter().map(|warning| Line::from(printable(warning).yellow())));
    if lines.len() > room && room > 1 {
        lines[room - 1] = "`chinwag status` shows more".dim().into();
    }
    lines.push(Line::default());
    lines.truncate(room);
    lines
}
