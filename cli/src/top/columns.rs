//! Fits the table of locks to the terminal. Keys are wrapped, because cut keys can look alike.

use crate::locks::Fields;
use crate::show::{COLUMNS, row};
use ratatui::layout::Rect;
use ratatui::style::{Style, Stylize};
use ratatui::text::{Span, Text};
use ratatui::widgets::{Row, Table};

const KEY: usize = 0;
const OWNER: usize = COLUMNS.len() - 1;
/// Up to this width, the keys get their room before the owners do.
const WIDE_KEY: u16 = 40;
/// On a narrow terminal, the columns at the right are cut instead of the keys.
const NARROW_KEY: u16 = 16;

pub fn table(locks: &[Fields], sorted: &str, area: Rect) -> Table<'static> {
    let header =
        COLUMNS.map(|name| if name == sorted { format!("{name}↓") } else { name.to_owned() });
    let rows: Vec<_> = locks.iter().map(row).collect();
    let widths = widths(&header, &rows, area.width);
    // A table leaves out a row that is higher than itself.
    let max_lines = usize::from(area.height.saturating_sub(1).max(1));
    let rows = rows.into_iter().zip(locks).map(|(cells, lock)| {
        let key: Text<'_> = wrap(&cells[KEY], widths[KEY]).into_iter().take(max_lines).collect();
        let height = key.height() as u16;
        let others = cells.into_iter().skip(1).map(Text::from);
        let row = Row::new([key].into_iter().chain(others).take(widths.len())).height(height);
        if lock.number("waiters") > 0 { row.yellow() } else { row }
    });
    Table::new(rows, widths.clone())
        .header(Row::new(header.into_iter().take(widths.len())).bold())
        .row_highlight_style(Style::new().reversed())
}

/// Returns the widths of the columns that fit.
fn widths(header: &[String; 8], rows: &[[String; 8]], total: u16) -> Vec<u16> {
    let widest = |at: usize| rows.iter().chain([header]).map(|it| width(&it[at])).max();
    let mut widths: Vec<_> = (0..header.len()).map(|at| widest(at).unwrap_or_default()).collect();
    let room = total.saturating_sub(widths[1..OWNER].iter().map(|width| width + 1).sum());
    let beside_owner = room.saturating_sub(widths[OWNER].saturating_add(1));
    widths[KEY] = widths[KEY].min(beside_owner.max(WIDE_KEY).min(room).max(NARROW_KEY)).min(total);
    widths[OWNER] = room.saturating_sub(widths[KEY] + 1).max(width(&header[OWNER]));
    while widths.len() > 1 && widths.iter().map(|width| width + 1).sum::<u16>() - 1 > total {
        widths.pop();
    }
    widths
}

fn width(text: &str) -> u16 {
    u16::try_from(Span::raw(text).width()).unwrap_or(u16::MAX)
}

/// Breaks a text at any character, because keys have no words.
pub fn wrap(text: &str, columns: u16) -> Vec<String> {
    let (mut lines, mut line, mut used) = (Vec::new(), String::new(), 0);
    for character in text.chars() {
        let needed = width(character.encode_utf8(&mut [0; 4]));
        if used + needed > columns {
            lines.push(std::mem::take(&mut line));
            used = 0;
        }
        line.push(character);
        used += needed;
    }
    lines.push(line);
    lines
}
