//! Prints for people, or as JSON.

use crate::failure::Result;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::{Value, json};
use std::io::{Write, stderr, stdout};
use std::time::Duration;
use tabwriter::TabWriter;

#[derive(Clone, Copy)]
pub struct Output {
    pub is_json: bool,
}

impl Output {
    pub fn print(self, text: &str, json: &Value) -> Result {
        Ok(if self.is_json { writeln!(stdout(), "{json}") } else { writeln!(stdout(), "{text}") }?)
    }

    /// Ignores errors, because a closed stderr must not keep the program from stopping a job.
    pub fn warn(self, message: &str) {
        let _ = match self.is_json {
            true => writeln!(stderr(), "{}", json!({ "error": message })),
            false => writeln!(stderr(), "redis-lock: {message}"),
        };
    }

    /// Shows the message on a terminal until the result is dropped.
    pub fn progress(self, message: &'static str) -> ProgressBar {
        if self.is_json {
            return ProgressBar::hidden();
        }
        let style =
            ProgressStyle::with_template("{spinner} {msg} ({elapsed})").expect("it is valid");
        let bar = ProgressBar::new_spinner().with_style(style).with_message(message);
        bar.enable_steady_tick(Duration::from_millis(200));
        bar.with_finish(ProgressFinish::AndClear)
    }
}

/// Aligns the columns of lines that contain tabs.
pub fn table(lines: impl IntoIterator<Item = String>) -> String {
    let mut table = TabWriter::new(Vec::new());
    lines.into_iter().for_each(|line| _ = writeln!(table, "{line}"));
    String::from_utf8_lossy(&table.into_inner().unwrap_or_default()).trim_end().to_owned()
}

/// Escapes control characters, because any client can choose the names of keys and owners.
pub fn printable(name: &[u8]) -> String {
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character.is_control() {
                true => text.extend(character.escape_default()),
                false => text.push(character),
            }
        }
        text += &chunk.invalid().escape_ascii().to_string();
    }
    text
}

/// Formats milliseconds, and leaves out units that are too small to matter.
pub fn time(ms: i64) -> String {
    let step_ms =
        [(3_600_000, 60_000), (1_000, 1_000)].iter().find(|it| ms >= it.0).map_or(1, |it| it.1);
    humantime::format_duration(Duration::from_millis((ms - ms % step_ms).unsigned_abs()))
        .to_string()
}
