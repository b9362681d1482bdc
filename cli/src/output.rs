//! Prints for people, or as JSON.

use crate::failure::Result;
use icu_properties::props::{DefaultIgnorableCodePoint, GeneralCategory};
use icu_properties::{CodePointMapData, CodePointSetData};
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
    /// Keeps the lines and tabs of `text`, so a name in it must have passed [`printable`].
    pub fn print(self, text: &str, json: &Value) -> Result {
        let text = match self.is_json {
            true => json_line(json),
            false => escape(text, |it| is_hidden(it) && !matches!(it, '\n' | '\t')),
        };
        Ok(writeln!(stdout(), "{text}")?)
    }

    /// Prints one line, whatever the message contains. Ignores errors, because a closed stderr must
    /// not keep the program from stopping a job.
    pub fn warn(self, message: &str) {
        let _ = match self.is_json {
            true => writeln!(stderr(), "{}", json_line(&json!({ "error": message }))),
            false => writeln!(stderr(), "redis-lock: {}", escape(message, is_hidden)),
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
    for line in lines {
        let _ = writeln!(table, "{line}");
    }
    String::from_utf8_lossy(&table.into_inner().unwrap_or_default()).trim_end().to_owned()
}

/// Escapes control characters and invisible characters, because any client can choose the names of
/// keys and owners.
pub fn printable(name: &[u8]) -> String {
    escape(&spelling(name), is_hidden)
}

/// Returns a name or a value as one word, for a command that the operator pastes into a shell.
pub fn quoted(word: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "./:-_".contains(it);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", printable(word.as_bytes()).replace('\'', r"'\''")),
    }
}

/// Returns a name for JSON: the name itself, with `\xff` for each byte that is not UTF-8.
/// Backslashes are not escaped, so two names can look the same.
pub fn spelling(name: &[u8]) -> String {
    name.utf8_chunks().map(|it| format!("{}{}", it.valid(), it.invalid().escape_ascii())).collect()
}

/// Returns whether a character controls the terminal, is invisible, or looks like a plain space.
fn is_hidden(character: char) -> bool {
    use GeneralCategory::{Control, Format, LineSeparator, ParagraphSeparator, SpaceSeparator};
    if character.is_ascii() {
        return character.is_control();
    }
    let category = CodePointMapData::<GeneralCategory>::new().get(character);
    matches!(category, Control | Format | LineSeparator | ParagraphSeparator | SpaceSeparator)
        || CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(character)
}

fn escape(text: &str, needs_escape: impl Fn(char) -> bool) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        match needs_escape(character) {
            true => escaped.extend(character.escape_default()),
            false => escaped.push(character),
        }
    }
    escaped
}

/// People read JSON on terminals too. A parser gets the same values with and without these escapes.
fn json_line(json: &Value) -> String {
    let mut line = String::new();
    for character in json.to_string().chars() {
        match is_hidden(character) {
            true => line.extend(
                character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")),
            ),
            false => line.push(character),
        }
    }
    line
}

/// Formats milliseconds, and leaves out units that are too small to matter.
pub fn time(ms: i64) -> String {
    let step_ms = match ms {
        3_600_000.. => 60_000,
        1_000.. => 1_000,
        _ => 1,
    };
    humantime::format_duration(Duration::from_millis((ms - ms % step_ms).unsigned_abs()))
        .to_string()
}
