//! Parses command arguments. An argument can contain any bytes, not only valid UTF-8.

use crate::error::Error;
use crate::server::Name;
use crate::server::command::{Arg, ArgKind, Command};
use crate::state;
use redis_lock_core::{KeyRef, MAX_OWNER, Millis, Mode, Token};
use smallvec::SmallVec;
use std::ffi::CStr;

/// The maximum number of keys in one command.
pub const MAX_KEYS: usize = 64;
/// The maximum number of commands in LOCK.COMMIT.
const MAX_COMMANDS: usize = 1_000;
/// The largest value that the COUNT option accepts.
pub const MAX_COUNT: u32 = 10_000;

// The descriptions of arguments that several commands share, for COMMAND DOCS and LOCK.HELP.
pub const KEY: Arg = Arg::new(c"key", ArgKind::Key);
pub const KEYS: Arg = Arg { is_multiple: true, ..KEY };
pub const NUMKEYS: Arg = Arg::new(c"numkeys", ArgKind::Integer);
pub const OWNER: Arg = Arg::new(c"owner", ArgKind::String);
pub const TTL: Arg = Arg::new(c"ttl-ms", ArgKind::Integer);
pub const NOTIFY: Arg = Arg::option(c"NOTIFY", c"channel", ArgKind::String);
pub const TOKEN: Arg = Arg::option(c"TOKEN", c"token", ArgKind::Integer);
pub const MODE: Arg = Arg::new(
    c"mode",
    ArgKind::OneOf(&[
        Arg::choice(c"SHARED", c"shared", ArgKind::Flag),
        Arg::choice(c"LIMIT", c"limit", ArgKind::Integer).shown_as(c"n"),
    ]),
)
.optional();
pub const MATCH: Arg = Arg::option(c"MATCH", c"pattern", ArgKind::String);
pub const COUNT: Arg = Arg::option(c"COUNT", c"count", ArgKind::Integer).shown_as(c"n");

const MAX_OPTION: usize = 16;
/// The name of an option in upper case.
type OptionName = SmallVec<u8, MAX_OPTION>;

/// The commands of LOCK.COMMIT. Each has its name, and then its arguments.
pub type Commands<'call> = SmallVec<&'call [Name<'call>], 4>;

/// The channel of NOTIFY, as a server string and as bytes for the engine. Keeping both forms saves
/// calls to the server.
#[derive(Clone, Copy)]
pub struct Channel<'call> {
    pub name: Name<'call>,
    pub bytes: &'call [u8],
}

/// The arguments of a command, which are read one after another.
pub struct Arguments<'call> {
    command: &'static Command,
    all: &'call [Name<'call>],
    next: usize,
    /// The options that [`Arguments::new_option`] has returned, as the client wrote them.
    options: SmallVec<&'call [u8], 4>,
}

impl<'call> Arguments<'call> {
    /// Starts reading at the first argument after the command name.
    pub fn new(command: &'static Command, all: &'call [Name<'call>]) -> Self {
        Self { command, all, next: 1, options: SmallVec::new() }
    }

    /// Returns the next argument, or `None` if there are no more arguments.
    pub fn next(&mut self) -> Option<Name<'call>> {
        let next = self.all.get(self.next).copied();
        self.next += 1;
        next
    }

    /// Returns whether the next argument is `expected`.
    pub fn is_next(&self, expected: &[u8]) -> bool {
        self.all.get(self.next).is_some_and(|next| next.bytes() == expected)
    }

    /// Reads the next argument if it is this option, in any case. Returns whether it is.
    pub fn take(&mut self, option: &[u8]) -> bool {
        let next = self.all.get(self.next);
        let is_next = next.is_some_and(|word| word.bytes().eq_ignore_ascii_case(option));
        self.next += usize::from(is_next);
        is_next
    }

    /// Returns the arguments that have not been read.
    pub fn rest(&self) -> &'call [Name<'call>] {
        self.all.get(self.next..).unwrap_or_default()
    }

    /// Returns the next argument, or an error if there are no more arguments.
    pub fn required(&mut self) -> Result<Name<'call>, Error> {
        let next = self.all.get(self.next).copied().ok_or_else(|| self.arity());
        next.inspect(|_| self.next += 1)
    }

    fn arity(&self) -> Error {
        Error::Arity(self.command.name.to_str().unwrap_or_default())
    }

    /// Returns the next option in upper case, or `None` if there are no more arguments.
    pub fn option(&mut self) -> Result<Option<OptionName>, Error> {
        let Some(option) = self.next().map(Name::bytes) else { return Ok(None) };
        self.in_upper_case(option).map(Some)
    }

    /// Like [`Arguments::option`], but returns an error if an option appears twice.
    pub fn new_option(&mut self) -> Result<Option<OptionName>, Error> {
        let Some(written) = self.next().map(Name::bytes) else { return Ok(None) };
        let option = self.in_upper_case(written)?;
        if self.has(&option) {
            return Err(Error::OptionTwice(option.escape_ascii().to_string()));
        }
        self.options.push(written);
        Ok(Some(option))
    }

    fn in_upper_case(&self, option: &[u8]) -> Result<OptionName, Error> {
        if option.len() > MAX_OPTION {
            return Err(self.not_an_option());
        }
        let mut upper = [0; MAX_OPTION];
        upper[..option.len()].copy_from_slice(option);
        // A fixed length lets the processor convert all letters at once.
        upper.make_ascii_uppercase();
        let mut name = OptionName::from(upper);
        name.truncate(option.len());
        Ok(name)
    }

    fn has(&self, option: &[u8]) -> bool {
        self.options.iter().any(|known| known.eq_ignore_ascii_case(option))
    }

    /// Returns an error if the client has used both options.
    pub fn exclude(&self, a: &'static str, b: &'static str) -> Result<(), Error> {
        let has = |name: &str| self.has(name.as_bytes());
        let has_both = self.options.len() > 1 && has(a) && has(b);
        if has_both { Err(Error::Exclusive(a, b)) } else { Ok(()) }
    }

    /// Returns a syntax error for the argument that was read last.
    pub fn not_an_option(&self) -> Error {
        /// The maximum length of the argument in a syntax error, in bytes.
        const MAX_SHOWN: usize = 32;
        let argument = self.all.get(self.next - 1).map_or(&b""[..], |argument| argument.bytes());
        let argument = argument[..argument.len().min(MAX_SHOWN)].escape_ascii().to_string();
        Error::Syntax { argument, usage: usage(self.command) }
    }

    /// Returns an error if there are more arguments.
    pub fn end(&mut self) -> Result<(), Error> {
        match self.next() {
            None => Ok(()),
            Some(_) => Err(self.not_an_option()),
        }
    }

    /// Reads the number of keys, and then the keys themselves.
    pub fn keys(&mut self) -> Result<&'call [Name<'call>], Error> {
        let expected = "numkeys is the number of keys that follow";
        let count = integer(self.required()?.bytes()).ok_or(Error::NotAnInteger(expected))?;
        let count = usize::try_from(count).ok().filter(|count| (1..=MAX_KEYS).contains(count));
        let keys = self.next..self.next + count.ok_or(Error::NumKeys)?;
        let names = self.all.get(keys.clone()).ok_or_else(|| self.arity())?;
        self.next = keys.end;
        Ok(names)
    }

    /// Reads the option REPLICAS, if it comes next.
    pub fn replicas(&mut self) -> Result<Option<u8>, Error> {
        if !self.take(b"REPLICAS") {
            return Ok(None);
        }
        match u8::try_from(self.value("REPLICAS", "a number")?) {
            Ok(count @ 0..=2) => Ok(Some(count)),
            _ => Err(Error::Replicas),
        }
    }

    /// Reads all remaining arguments as commands, each after its argc.
    pub fn commands(&mut self) -> Result<Commands<'call>, Error> {
        let mut commands = Commands::new();
        while let Some(argc) = self.next() {
            if commands.len() == MAX_COMMANDS {
                return Err(Error::Commands);
            }
            let argc = integer(argc.bytes()).and_then(|argc| usize::try_from(argc).ok());
            let words = argc.filter(|it| *it > 0).and_then(|it| self.all[self.next..].get(..it));
            let Some(words) = words else {
                return Err(self.wrong_argc(commands.len() + 1, "has no valid argc"));
            };
            self.next += words.len();
            commands.push(words);
        }
        if commands.is_empty() { Err(Error::Commands) } else { Ok(commands) }
    }

    /// Returns the error for a fault of a command that a wrong argc can have caused.
    pub fn wrong_argc(&self, number: usize, fault: &'static str) -> Error {
        Error::Argc { number, fault, usage: usage(self.command) }
    }

    pub fn owner(&mut self) -> Result<&'call [u8], Error> {
        let owner = self.required()?.bytes();
        if (1..=MAX_OWNER).contains(&owner.len()) { Ok(owner) } else { Err(Error::Owner) }
    }

    pub fn ttl(&mut self) -> Result<Millis, Error> {
        let example = "ttl-ms is a number of milliseconds, such as 30000";
        match integer(self.required()?.bytes()) {
            Some(ttl) => lease(ttl, "ttl-ms"),
            None => Err(Error::NotAnInteger(example)),
        }
    }

    /// Reads the value of the option QUEUE: how long the owner keeps its position in the wait
    /// queue.
    pub fn keep(&mut self) -> Result<Millis, Error> {
        lease(self.value("QUEUE", "a number of milliseconds")?, "keep-ms")
    }

    /// Reads the channel after NOTIFY.
    pub fn channel(&mut self) -> Result<Channel<'call>, Error> {
        let Some(name) = self.next() else { return Err(Error::ValueMissing("NOTIFY")) };
        let bytes = name.bytes();
        let is_valid = (1..=MAX_OWNER).contains(&bytes.len());
        if is_valid { Ok(Channel { name, bytes }) } else { Err(Error::Channel) }
    }

    /// Reads the cursor of LOCK.LIST.
    pub fn cursor(&mut self) -> Result<u32, Error> {
        let cursor = integer(self.required()?.bytes()).ok_or(Error::Cursor)?;
        u32::try_from(cursor).map_err(|_| Error::Cursor)
    }

    /// Reads the pattern after MATCH.
    pub fn pattern(&mut self) -> Result<&'call [u8], Error> {
        self.next().map(Name::bytes).ok_or(Error::ValueMissing("MATCH"))
    }

    /// Reads the number after COUNT.
    pub fn count(&mut self) -> Result<u32, Error> {
        let count = self.value("COUNT", "a number")?;
        u32::try_from(count)
            .ok()
            .filter(|count| (1..=MAX_COUNT).contains(count))
            .ok_or(Error::Count)
    }

    fn value(&mut self, option: &'static str, expected: &'static str) -> Result<i64, Error> {
        let Some(value) = self.next() else { return Err(Error::ValueMissing(option)) };
        match integer(value.bytes()) {
            Some(value) => Ok(value),
            None => Err(Error::ValueNotAnInteger(option, expected)),
        }
    }

    /// Reads the milliseconds after an option. Zero is allowed.
    pub fn duration(&mut self, option: &'static str) -> Result<Millis, Error> {
        let value = self.value(option, "a number of milliseconds")?;
        let duration = u64::try_from(value).ok().map(Millis::new);
        duration.filter(|duration| *duration <= Millis::MAX).ok_or(Error::Duration(option))
    }

    /// Reads the number after LIMIT.
    pub fn limit(&mut self) -> Result<Mode, Error> {
        let limit = self.value("LIMIT", "a number of holders")?;
        u64::try_from(limit).ok().and_then(Mode::limit).ok_or(Error::Limit)
    }

    /// Reads the token after an option.
    pub fn token_of(&mut self, option: &'static str) -> Result<Token, Error> {
        let value = self.value(option, "a token that LOCK.ACQUIRE returned")?;
        token(value)
    }

    /// Reads a positional token, as in `LOCK.FENCE key token`.
    pub fn token(&mut self) -> Result<Token, Error> {
        let expected = "token is the number that LOCK.ACQUIRE returned";
        match integer(self.required()?.bytes()) {
            Some(number) => token(number),
            None => Err(Error::NotAnInteger(expected)),
        }
    }
}

fn lease(ms: i64, what: &'static str) -> Result<Millis, Error> {
    let max = state::max_ttl();
    let lease = u64::try_from(ms).ok().map(Millis::new);
    match lease.filter(|lease| (Millis::new(1)..=max).contains(lease)) {
        Some(lease) => Ok(lease),
        None => Err(Error::Ttl(what, max)),
    }
}

fn token(number: i64) -> Result<Token, Error> {
    // `ok_or` would build an error and drop it again, in every command with a token.
    match u64::try_from(number).ok().and_then(Token::new) {
        Some(token) => Ok(token),
        None => Err(Error::Token),
    }
}

/// Rejects a request that passes a token as the owner. The commands that need an owner would
/// otherwise reply that nobody with this name holds the lock.
pub fn reject_token_as_owner(keys: &[KeyRef<'_>], owner: &[u8]) -> Result<(), Error> {
    let Some(Ok(token)) = integer(owner).map(token) else { return Ok(()) };
    let now = state::boot_now();
    let is_mistaken = |at: &KeyRef<'_>| {
        state::read(|engine| {
            engine.is_live(now, at, token)
                && engine.info(now, at, Some(owner), 1).held_by.is_empty()
        })
    };
    if keys.iter().any(is_mistaken) { Err(Error::TokenAsOwner(token)) } else { Ok(()) }
}

/// Parses an integer as Redis does: 64 bits, decimal digits, an optional minus sign, no spaces, no
/// plus sign, no leading zeros.
fn integer(bytes: &[u8]) -> Option<i64> {
    let digits = bytes.strip_prefix(b"-").unwrap_or(bytes);
    let is_canonical = match digits {
        [b'0'] => digits.len() == bytes.len(),
        [b'1'..=b'9', ..] => true,
        _ => false,
    };
    // Up to 19 digits fit into a `u64`, so the loop needs no checks for overflow.
    if !is_canonical || digits.len() > 19 {
        return None;
    }
    let number = digits.iter().try_fold(0_u64, |number, digit| {
        let digit = digit.is_ascii_digit().then(|| u64::from(digit - b'0'))?;
        Some(number.wrapping_mul(10).wrapping_add(digit))
    })?;
    if digits.len() < bytes.len() {
        0_i64.checked_sub_unsigned(number)
    } else {
        number.try_into().ok()
    }
}

/// Returns the syntax of a command, such as `LOCK.FENCE key [token]`.
pub fn usage(command: &Command) -> String {
    let name = command.name.to_string_lossy().to_uppercase();
    let args = command.args.iter().map(|arg| format!(" {}", usage_of_arg(arg)));
    name + &args.collect::<String>()
}

/// Returns the syntax of an argument, such as `[TOKEN token]`.
pub fn usage_of_arg(arg: &Arg) -> String {
    let name = || arg.display.unwrap_or(arg.name).to_string_lossy().into_owned();
    let value = match arg.kind {
        ArgKind::Flag => String::new(),
        ArgKind::OneOf(args) => args.iter().map(usage_of_arg).collect::<Vec<_>>().join(" | "),
        ArgKind::Block(args) => args.iter().map(usage_of_arg).collect::<Vec<_>>().join(" "),
        ArgKind::Key | ArgKind::String | ArgKind::Integer => name(),
    };
    let token = arg.token.map(CStr::to_string_lossy).unwrap_or_default();
    let text = format!("{token} {value}").trim().to_owned();
    match (arg.is_optional, arg.is_multiple) {
        (true, true) => format!("[{text} ...]"),
        (true, false) => format!("[{text}]"),
        (false, true) => format!("{text} [{text} ...]"),
        (false, false) if matches!(arg.kind, ArgKind::OneOf(_)) => format!("<{text}>"),
        (false, false) => text,
    }
}

#[cfg(test)]
mod tests {
    use super::integer;

    #[test]
    fn integers_follow_the_rules_of_redis() {
        let good: [(&[u8], i64); 6] = [
            (b"0", 0),
            (b"-1", -1),
            (b"30000", 30_000),
            (b"9007199254740991", (1 << 53) - 1),
            (b"9223372036854775807", i64::MAX),
            (b"-9223372036854775808", i64::MIN),
        ];
        for (bytes, number) in good {
            assert_eq!(integer(bytes), Some(number), "{}", bytes.escape_ascii());
        }
        let bad: [&[u8]; 16] = [
            b"",
            b"-",
            b"+1",
            b" 1",
            b"1 ",
            b"01",
            b"-0",
            b"-01",
            b"1e3",
            b"1.0",
            b"1\0",
            b"\xff",
            b"9223372036854775808",
            b"-9223372036854775809",
            b"18446744073709551617",
            b"--1",
        ];
        for bytes in bad {
            assert_eq!(integer(bytes), None, "{}", bytes.escape_ascii());
        }
    }
}
