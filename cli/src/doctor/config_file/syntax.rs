//! The syntax of redis.conf. `make fuzz` runs this file with any input, so it must do no I/O.

/// How a server treats the quotes of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Quotes {
    /// A space or the end of the line must follow a closing quote.
    EndWords,
    /// Since Valkey 9, a word can go on behind a closing quote.
    Anywhere,
    /// In an ACL file, a quote is an ordinary character.
    AreText,
}

/// Why a server refuses a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    Incomplete,
    TextBehindQuote,
}

/// Splits a line by the server's rules, which are not those of a shell. A comment has no words.
pub fn words(mut line: &[u8], quotes: Quotes) -> Result<Vec<String>, Mistake> {
    let mut words = Vec::new();
    if line.trim_ascii_start().starts_with(b"#") {
        return Ok(words);
    }
    while let Some(start) = line.iter().position(|byte| !is_space(*byte)) {
        line = &line[start..];
        let word = take_word(&mut line, quotes)?;
        words.push(String::from_utf8_lossy(&word).into_owned());
    }
    Ok(words)
}

/// Reads the first word of `rest`, and removes it.
fn take_word(rest: &mut &[u8], quotes: Quotes) -> Result<Vec<u8>, Mistake> {
    let mut word = Vec::new();
    while let Some(&byte) = rest.split_off_first() {
        match byte {
            b' ' | b'\t' | b'\r' => break,
            b'"' | b'\'' if quotes != Quotes::AreText => {
                word.extend(take_quoted(rest, byte)?);
                if quotes == Quotes::EndWords {
                    let has_ended = rest.first().is_none_or(|next| is_space(*next));
                    return if has_ended { Ok(word) } else { Err(Mistake::TextBehindQuote) };
                }
            }
            _ => word.push(byte),
        }
    }
    Ok(word)
}

/// Reads `rest` up to the closing `quote`, and removes both.
fn take_quoted(rest: &mut &[u8], quote: u8) -> Result<Vec<u8>, Mistake> {
    let mut text = Vec::new();
    while let Some(&byte) = rest.split_off_first() {
        if byte == quote {
            return Ok(text);
        }
        // Between single quotes, a backslash escapes only a single quote.
        if byte == b'\\' && (quote == b'"' || rest.starts_with(b"'")) {
            text.extend(take_escaped(rest));
        } else {
            text.push(byte);
        }
    }
    Err(Mistake::Incomplete)
}

/// Reads what follows a backslash, and removes it.
fn take_escaped(rest: &mut &[u8]) -> Option<u8> {
    if let [b'x', high, low, more @ ..] = *rest
        && let Some(high) = char::from(*high).to_digit(16)
        && let Some(low) = char::from(*low).to_digit(16)
    {
        *rest = more;
        return Some((16 * high + low) as u8);
    }
    Some(match *rest.split_off_first()? {
        b'a' => b'\x07',
        b'b' => b'\x08',
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        byte => byte,
    })
}

/// Also counts the vertical tab, as `isspace` of C does.
fn is_space(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == b'\x0b'
}

/// Converts a size such as `1gb`.
pub fn bytes(size: &str) -> Option<String> {
    let digits = size.trim_end_matches(char::is_alphabetic);
    let unit = &size[digits.len()..];
    let power = ["", "k", "m", "g"].iter().position(|it| *it == unit.trim_end_matches('b'))?;
    let base: u64 = if unit.ends_with('b') { 1_024 } else { 1_000 };
    Some(digits.parse::<u64>().ok()?.checked_mul(base.pow(power as u32))?.to_string())
}
