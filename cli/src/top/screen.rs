//! Draws `top`, and reacts to keys.

use super::sample::{ORDERS, Query, Sample, place};
use crate::failure::Result;
use crate::show::{COLUMNS, describe, row};
use ratatui::Frame;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Style, Stylize};
use ratatui::widgets::{Paragraph, Row, Table, TableState};

#[derive(Default)]
pub struct Screen {
    pub query: Query,
    pub is_closed: bool,
    is_typing: bool,
    sample: Sample,
    trouble: Option<String>,
    table: TableState,
    /// The first visible line of the opened lock.
    scroll: u16,
}

impl Screen {
    pub fn new(sample: Sample) -> Self {
        Self { sample, ..Self::default() }
    }

    pub fn update(&mut self, sample: Result<Sample>) {
        self.trouble = sample.map(|sample| self.sample = sample).err().map(|it| it.message);
    }

    pub fn press(&mut self, key: KeyEvent) {
        let query = &mut self.query;
        let is_open = query.open.is_some();
        match key.code {
            KeyCode::Char('c') if key.modifiers == KeyModifiers::CONTROL => self.is_closed = true,
            KeyCode::Char(character) if self.is_typing => query.filter.push(character),
            KeyCode::Backspace if self.is_typing => _ = query.filter.pop(),
            KeyCode::Enter if self.is_typing => self.is_typing = false,
            KeyCode::Char('q') => self.is_closed = true,
            KeyCode::Enter | KeyCode::Esc if is_open => (query.open, self.scroll) = (None, 0),
            KeyCode::Down if is_open => self.scroll = self.scroll.saturating_add(1),
            KeyCode::Up if is_open => self.scroll = self.scroll.saturating_sub(1),
            _ if is_open => {}
            KeyCode::Esc => (query.filter, self.is_typing) = (String::new(), false),
            KeyCode::Char('/') => self.is_typing = true,
            KeyCode::Char('s') => query.order = (query.order + 1) % ORDERS.len(),
            KeyCode::Down => self.table.select_next(),
            KeyCode::Up => self.table.select_previous(),
            KeyCode::Enter => {
                query.open =
                    self.table.selected().and_then(|at| self.sample.locks.get(at)).map(place);
            }
            _ => {}
        }
    }

    pub fn draw(&mut self, frame: &mut Frame<'_>) {
        let [head, body, foot] =
            Layout::vertical([Length(2), Fill(1), Length(1)]).areas(frame.area());
        let Sample { held, waiters, grants_per_s, .. } = self.sample;
        let grants = grants_per_s.map_or("-".to_owned(), |it| it.to_string());
        let totals = format!("locks {held}   waiters {waiters}   grants per second {grants}");
        frame.render_widget(self.trouble.clone().map_or(totals.bold(), Stylize::red), head);
        let filter = &self.query.filter;
        let keys = match (&self.query.open, self.is_typing) {
            (Some(_), _) => "↑↓ scroll   Esc back   q quit".to_owned(),
            (None, true) => format!("filter: {filter}_   Enter done   Esc clear"),
            (None, false) => {
                format!("↑↓ select   Enter open   s sort   q quit   / filter {filter}")
            }
        };
        frame.render_widget(keys.cyan(), foot);
        match self.sample.opened.as_ref().filter(|_| self.query.open.is_some()) {
            Some(lock) => {
                frame.render_widget(Paragraph::new(describe(lock)).scroll((self.scroll, 0)), body)
            }
            None => self.draw_table(frame, body),
        }
    }

    fn draw_table(&mut self, frame: &mut Frame<'_>, area: Rect) {
        let sorted = ORDERS[self.query.order].0;
        let header =
            COLUMNS.map(|name| if name == sorted { format!("{name}↓") } else { name.to_owned() });
        let rows = self.sample.locks.iter().map(|lock| match lock.number("waiters") {
            0 => Row::new(row(lock)),
            _ => Row::new(row(lock)).yellow(),
        });
        let widths =
            [Fill(1), Length(3), Length(10), Length(8), Length(8), Length(8), Length(13), Fill(1)];
        let table = Table::new(rows, widths).header(Row::new(header).bold());
        self.table.selected_mut().get_or_insert(0);
        frame.render_stateful_widget(
            table.row_highlight_style(Style::new().reversed()),
            area,
            &mut self.table,
        );
    }
}
