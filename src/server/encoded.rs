//! Reads replies in the server's protocol, RESP2 or RESP3.

use super::api::{Context, server};
use std::ffi::CString;

/// A value without elements, or the header of one whose elements follow.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Item<'a> {
    /// The first byte, such as `:` for an integer.
    pub kind: u8,
    /// The content of a string, or else the rest of the line.
    pub bytes: &'a [u8],
}

impl Item<'_> {
    /// Returns the integer that the item spells: a value, or the number of elements.
    pub fn number(&self) -> Option<i64> {
        let (sign, digits) = match self.bytes {
            [b'-', digits @ ..] => (-1, digits),
            digits => (1, digits),
        };
        digits.iter().try_fold(0_i64, |number, digit| {
            let digit = digit.is_ascii_digit().then(|| i64::from(digit - b'0'))?;
            number.checked_mul(10)?.checked_add(sign * digit)
        })
    }

    /// Like [`Item::number`], for a number that is not negative.
    pub fn size(&self) -> Option<usize> {
        self.number()?.try_into().ok()
    }

    fn double(&self) -> f64 {
        str::from_utf8(self.bytes).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
    }
}

/// Returns the items of a reply in their order. A missing string has the kind `_`, as in RESP3.
pub(super) fn items(mut rest: &[u8]) -> impl Iterator<Item = Item<'_>> {
    std::iter::from_fn(move || {
        let (&kind, line) = rest.split_first()?;
        let end = line.iter().position(|byte| *byte == b'\r')?;
        let item = Item { kind, bytes: &line[..end] };
        rest = line.get(end + 2..)?;
        if !matches!(kind, b'$' | b'=') {
            return Some(item);
        }
        let Some(length) = item.size() else { return Some(Item { kind: b'_', bytes: &[] }) };
        let (bytes, after) = rest.split_at_checked(length)?;
        rest = after.get(2..)?;
        Some(Item { kind, bytes })
    })
}

impl Context<'_> {
    /// Sends an encoded reply item by item, because the API cannot send encoded bytes. The server
    /// spells a double anew, so its digits can change, but not its value.
    pub(super) fn reply_encoded(self, encoded: &[u8]) {
        for item in items(encoded) {
            self.reply_item(&item);
        }
    }

    fn reply_item(self, item: &Item<'_>) {
        if matches!(item.kind, b'$' | b'=') {
            return self.reply_bytes(item.bytes);
        }
        let ctx = self.as_ptr();
        let text = || CString::new(item.bytes).unwrap_or_default();
        // SAFETY: `Context` guarantees a valid pointer. The server copies the texts.
        unsafe {
            match (item.kind, item.number()) {
                (b'_', _) => server!(RedisModule_ReplyWithNull)(ctx),
                (b'*', Some(-1)) => server!(RedisModule_ReplyWithNullArray)(ctx),
                (b'*', Some(count)) => server!(RedisModule_ReplyWithArray)(ctx, count),
                (b'%', Some(count)) => server!(RedisModule_ReplyWithMap)(ctx, count),
                (b'~', Some(count)) => server!(RedisModule_ReplyWithSet)(ctx, count),
                (b':', Some(number)) => server!(RedisModule_ReplyWithLongLong)(ctx, number),
                (b',', _) => server!(RedisModule_ReplyWithDouble)(ctx, item.double()),
                (b'-', _) => server!(RedisModule_ReplyWithError)(ctx, text().as_ptr()),
                // An index of an array of Redis 8.8 can exceed `i64`. It becomes a text too.
                _ => server!(RedisModule_ReplyWithSimpleString)(ctx, text().as_ptr()),
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::items;

    #[test]
    fn a_string_may_contain_line_ends() {
        let reply = b"*4\r\n$4\r\n\r\n:1\r\n$-1\r\n$0\r\n\r\n:-7\r\n";
        let found = Vec::from_iter(items(reply).map(|item| (item.kind, item.bytes)));
        let expected: [(u8, &[u8]); 5] =
            [(b'*', b"4"), (b'$', b"\r\n:1"), (b'_', b""), (b'$', b""), (b':', b"-7")];
        assert_eq!(found, expected);
    }

    #[test]
    fn an_integer_has_64_bits() {
        let reply = b":-9223372036854775808\r\n:9223372036854775807\r\n:9223372036854775808\r\n";
        let numbers = Vec::from_iter(items(reply).map(|item| item.number()));
        assert_eq!(numbers, [Some(i64::MIN), Some(i64::MAX), None]);
    }
}
