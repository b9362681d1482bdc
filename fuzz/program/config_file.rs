//! The properties of every line of redis.conf.

#[path = "../../cli/src/doctor/config_file/syntax.rs"]
mod syntax;

use syntax::{Mistake, Quotes, bytes, words};

pub fn check(input: &[u8]) {
    a_quoted_value_arrives_whole(input);
    for line in input.split(|byte| *byte == b'\n') {
        the_rules_differ_only_in_quotes(line);
        a_converted_size_stays_the_same(&String::from_utf8_lossy(line));
    }
}

fn a_quoted_value_arrives_whole(value: &[u8]) {
    // The server knows all escapes of `escape_ascii`.
    let line = format!("name \"{}\"", value.escape_ascii());
    let expected = Ok(vec!["name".to_owned(), String::from_utf8_lossy(value).into_owned()]);
    assert_eq!(words(line.as_bytes(), Quotes::EndWords), expected);
    assert_eq!(words(line.as_bytes(), Quotes::Anywhere), expected);

    let unclosed = &line[..line.len() - 1];
    assert_eq!(words(unclosed.as_bytes(), Quotes::EndWords), Err(Mistake::Incomplete));
    let with_comma = line + ",";
    assert_eq!(words(with_comma.as_bytes(), Quotes::EndWords), Err(Mistake::TextBehindQuote));
}

fn the_rules_differ_only_in_quotes(line: &[u8]) {
    let of_redis = words(line, Quotes::EndWords);
    let of_valkey = words(line, Quotes::Anywhere);
    let of_acl = words(line, Quotes::AreText).expect("an ACL file has no wrong quotes");
    let has_any = |wanted: &[u8]| line.iter().any(|byte| wanted.contains(byte));
    assert_ne!(of_valkey, Err(Mistake::TextBehindQuote));
    // Behind a quote, a vertical tab or a form feed ends a word for Redis, but not for Valkey 9.
    if of_redis != Err(Mistake::TextBehindQuote) && !has_any(b"\x0b\x0c") {
        assert_eq!(of_redis, of_valkey);
    }
    if !has_any(b"\"'") {
        assert_eq!(of_redis, Ok(of_acl));
    }
}

fn a_converted_size_stays_the_same(size: &str) {
    if let Some(number) = bytes(size) {
        assert_eq!(bytes(&number), Some(number));
    }
}
