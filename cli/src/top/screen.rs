//! Draws `top`, and reacts to keys.

use super::sample::{ORDERS, Query, Sample, place};
use super::table;
use crate::columns::wrap;
use crate::failure::Result;
use crate::forgotten;
use crate::output::printable;
use crate::show::describe;
use crate::stats::no_families;
use ratatui::Frame;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::Stylize;
use ratatui::text::{Line, Text};
use ratatui::widgets::{Paragraph, TableState};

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
        match sample {
            Ok(sample) => {
                self.sample = sample;
                self.trouble = None;
            }
            Err(failure) => self.trouble = Some(failure.message),
        }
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
            KeyCode::Enter | KeyCode::Esc if is_open => {
                query.open = None;
                self.scroll = 0;
            }
            KeyCode::Down if is_open => self.scroll = self.scroll.saturating_add(1),
            KeyCode::Up if is_open => self.scroll = self.scroll.saturating_sub(1),
            _ if is_open => {}
            KeyCode::Esc => {
                query.filter.clear();
                self.is_typing = false;
            }
            KeyCode::Char('/') => self.is_typing = true,
            KeyCode::Char('t') => {
                query.shows_stats = !query.shows_stats;
                self.table = TableState::default();
            }
            KeyCode::Down => self.table.select_next(),
            KeyCode::Up => self.table.select_previous(),
            _ if query.shows_stats => {}
            KeyCode::Char('s') => query.order = (query.order + 1) % ORDERS.len(),
            KeyCode::Enter => {
                query.open =
                    self.table.selected().and_then(|at| self.sample.locks.get(at)).map(place);
            }
            _ => {}
        }
    }

    /// Returns the totals or the latest error, the forgotten holds, a line for each server that
    /// grants nothing, and the period of the families.
    fn head(&self, width: usize) -> Text<'static> {
        let Sample { held, waiters, grants_per_s, .. } = self.sample;
        let grants = grants_per_s.map_or("-".to_owned(), |it| it.to_string());
        let totals = format!("locks {held}   waiters {waiters}   grants per second {grants}");
        let alarm = |text: &str| {
            wrap(&printable(text.as_bytes()), width).into_iter().map(|line| Line::from(line).red())
        };
        let mut lines = match &self.trouble {
            Some(trouble) => alarm(trouble).collect(),
            None => vec![Line::from(totals).bold()],
        };
        if self.sample.forgotten > 0 {
            let amount = forgotten::amount(self.sample.forgotten);
            lines.extend(alarm(&format!("{amount}, which the table can miss")));
        }
        for (name, standstill) in &self.sample.servers {
            if let Some(text) = standstill.text() {
                lines.extend(alarm(&format!("{name}: {text}")));
            }
        }
        for period in self.sample.periods.iter().filter(|_| self.query.shows_stats) {
            lines.extend(wrap(period, width).into_iter().map(Line::from));
        }
        Text::from(lines)
    }

    pub fn draw(&mut self, frame: &mut Frame<'_>) {
        let text = self.head(frame.area().width.into());
        let height = (text.height() + 1).min(usize::from(frame.area().height / 2)) as u16;
        let [head, body, foot] =
            Layout::vertical([Length(height), Fill(1), Length(1)]).areas(frame.area());
        frame.render_widget(text, head);
        let filter = printable(self.query.filter.as_bytes());
        let keys = match (&self.query.open, self.is_typing) {
            (Some(_), _) => "↑↓ scroll   Esc back   q quit".to_owned(),
            (None, true) => format!("filter: {filter}_   Enter done   Esc clear"),
            (None, false) if self.query.shows_stats => {
                format!("↑↓ select   t locks   q quit   / filter {filter}")
            }
            (None, false) => {
                format!("↑↓ select   Enter open   s sort   t stats   q quit   / filter {filter}")
            }
        };
        frame.render_widget(keys.cyan(), foot);
        match self.sample.opened.as_ref().filter(|_| self.query.open.is_some()) {
            Some(lock) => {
                let text: Text<'_> =
                    describe(lock).lines().flat_map(|it| wrap(it, body.width.into())).collect();
                frame.render_widget(Paragraph::new(text).scroll((self.scroll, 0)), body)
            }
            None => self.draw_table(frame, body),
        }
    }

    fn draw_table(&mut self, frame: &mut Frame<'_>, area: Rect) {
        let table = match (self.query.shows_stats, self.sample.families.as_deref()) {
            (false, _) => table::of_locks(&self.sample.locks, ORDERS[self.query.order].0, area),
            (true, None) => return,
            (true, Some([])) => {
                return frame.render_widget(no_families(&self.query.pattern()), area);
            }
            (true, Some(families)) => table::of_families(families, area),
        };
        self.table.selected_mut().get_or_insert(0);
        frame.render_stateful_widget(table, area, &mut self.table);
    }
}
