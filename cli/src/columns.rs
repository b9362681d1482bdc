//! Fits a table to the terminal. Keys are wrapped, because cut keys can look alike.

use ratatui::text::Span;

const KEY: usize = 0;
/// Up to this width, the keys get their room before the optional columns do.
const WIDE_KEY: usize = 40;
/// On a narrow terminal, the columns at the right are cut instead of the keys.
const NARROW_KEY: usize = 16;

/// A table with keys in its first column.
pub struct Columns {
    /// The cells of the header, and then those of each row.
    pub rows: Vec<Vec<String>>,
    /// The position of the first column that can be left out to make room for long keys.
    pub first_optional: usize,
    /// The number of spaces between two columns.
    pub spacing: usize,
}

impl Columns {
    /// Returns the width with which nothing is wrapped, cut or left out.
    pub fn full_width(&self) -> usize {
        self.span(&self.full_widths())
    }

    /// Returns the lines of the header, and then those of each row. A cell of the last column that
    /// would reach beyond `total` is cut, and ends with an ellipsis.
    pub fn lines(&self, total: usize) -> Vec<Vec<String>> {
        let widths = self.widths(total);
        let pad = |(cell, room): (&String, &usize)| {
            format!("{cell}{}", " ".repeat((room + self.spacing).saturating_sub(width(cell))))
        };
        let lines = |cells: &Vec<String>| {
            let mut lines = wrap(&cells[KEY], widths[KEY]);
            let first: String =
                [&lines[0]].into_iter().chain(&cells[1..]).zip(&widths).map(pad).collect();
            lines[0] = cut(first.trim_end(), total);
            lines
        };
        self.rows.iter().map(lines).collect()
    }

    fn full_widths(&self) -> Vec<usize> {
        let widest = |at: usize| self.rows.iter().map(|cells| width(&cells[at])).max();
        (0..self.rows[0].len()).map(|at| widest(at).unwrap_or_default()).collect()
    }

    /// Returns the widths of the columns that fit.
    fn widths(&self, total: usize) -> Vec<usize> {
        let mut widths = self.full_widths();
        let beside = |others: &[usize]| total.saturating_sub(self.span(others) + self.spacing);
        let room = beside(&widths[1..]).max(WIDE_KEY).min(beside(&widths[1..self.first_optional]));
        widths[KEY] = widths[KEY].min(room.max(NARROW_KEY)).min(total);
        let last = widths.len() - 1;
        widths[last] = width(&self.rows[0][last]);
        while widths.len() > 1 && self.span(&widths) > total {
            widths.pop();
        }
        widths
    }

    fn span(&self, widths: &[usize]) -> usize {
        widths.iter().map(|width| width + self.spacing).sum::<usize>() - self.spacing
    }
}

fn width(text: &str) -> usize {
    Span::raw(text).width()
}

fn cut(text: &str, columns: usize) -> String {
    if width(text) <= columns {
        return text.to_owned();
    }
    format!("{}…", wrap(text, columns.saturating_sub(1))[0])
}

/// Breaks a text at any character, because keys have no words.
pub fn wrap(text: &str, columns: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = String::new();
    let mut used = 0;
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
