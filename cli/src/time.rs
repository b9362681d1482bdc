//! Reads the times of the command line.

use std::time::Duration;

/// Refuses what `humantime` would misread: `5M` as five months, and `1 30m` as 130 minutes.
pub fn parse(text: &str) -> Result<Duration, String> {
    if text.split(|it: char| !it.is_alphabetic()).any(|unit| unit == "M") {
        return Err("M could mean minutes or months: write m for minutes".to_owned());
    }
    let is_numeric = |it: char| it.is_ascii_digit() || it == '.';
    let words: Vec<_> = text.split_whitespace().collect();
    if words.windows(2).any(|it| it[0].ends_with(is_numeric) && it[1].starts_with(is_numeric)) {
        return Err("each number needs a unit, as in 1h 30m".to_owned());
    }
    humantime::parse_duration(text).map_err(|error| error.to_string())
}

pub fn parse_positive(text: &str) -> Result<Duration, String> {
    Some(parse(text)?).filter(|time| !time.is_zero()).ok_or("it must be above 0".to_owned())
}
