//! Parses a command line. The rules match beanstalkd exactly, including its quirks, because clients depend on them.
//!
//! Commands are matched by prefix, in the order of [`CommandName::ALL`]. For example, `reservex` is a `reserve` with
//! trailing garbage, and `delete` without a space is an unknown command.

/// The maximum line length, including the CRLF.
pub const LINE_BYTES_MAX: usize = 224;
/// The maximum length of a tube name. raftq queue names have the same limit and character set.
const TUBE_BYTES_MAX: usize = 200;
/// The maximum timeout of `reserve-with-timeout`, in seconds.
const TIMEOUT_MAX_S: u32 = i32::MAX as u32;

/// A command, with its numbers as the client wrote them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Put(PutArgs),
    PeekJob(u64),
    PeekReady,
    PeekDelayed,
    PeekBuried,
    Reserve,
    ReserveWithTimeout { timeout_s: u32 },
    ReserveJob(u64),
    Delete(u64),
    Release { id: u64, priority: u32, delay_s: u32 },
    Bury { id: u64, priority: u32 },
    Kick { count: u32 },
    KickJob(u64),
    Touch(u64),
    Stats,
    StatsJob(u64),
    StatsTube(Box<str>),
    Use(Box<str>),
    Watch(Box<str>),
    Ignore(Box<str>),
    ListTubes,
    ListTubeUsed,
    ListTubesWatched,
    PauseTube { tube: Box<str>, delay_s: u32 },
    Quit,
}

/// The command line of a `put`. The body follows unless the line is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PutArgs {
    pub priority: u32,
    pub delay_s: u32,
    pub ttr_s: u32,
    pub size: u32,
    /// Whether the size is followed by trailing garbage. The error for an oversized body takes precedence.
    pub has_trailing_garbage: bool,
}

/// The reason that a line failed to parse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseError {
    BadFormat,
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandName {
    Put,
    PeekJob,
    PeekReady,
    PeekDelayed,
    PeekBuried,
    ReserveWithTimeout,
    ReserveJob,
    Reserve,
    Delete,
    Release,
    Bury,
    Kick,
    KickJob,
    Touch,
    StatsJob,
    StatsTube,
    Stats,
    Use,
    Watch,
    Ignore,
    ListTubesWatched,
    ListTubeUsed,
    ListTubes,
    Quit,
    PauseTube,
}

impl CommandName {
    /// The prefix of each command, in matching order.
    pub const ALL: [(&'static str, CommandName); 25] = [
        ("put ", CommandName::Put),
        ("peek ", CommandName::PeekJob),
        ("peek-ready", CommandName::PeekReady),
        ("peek-delayed", CommandName::PeekDelayed),
        ("peek-buried", CommandName::PeekBuried),
        ("reserve-with-timeout ", CommandName::ReserveWithTimeout),
        ("reserve-job ", CommandName::ReserveJob),
        ("reserve", CommandName::Reserve),
        ("delete ", CommandName::Delete),
        ("release ", CommandName::Release),
        ("bury ", CommandName::Bury),
        ("kick ", CommandName::Kick),
        ("kick-job ", CommandName::KickJob),
        ("touch ", CommandName::Touch),
        ("stats-job ", CommandName::StatsJob),
        ("stats-tube ", CommandName::StatsTube),
        ("stats", CommandName::Stats),
        ("use ", CommandName::Use),
        ("watch ", CommandName::Watch),
        ("ignore ", CommandName::Ignore),
        ("list-tubes-watched", CommandName::ListTubesWatched),
        ("list-tube-used", CommandName::ListTubeUsed),
        ("list-tubes", CommandName::ListTubes),
        ("quit", CommandName::Quit),
        ("pause-tube", CommandName::PauseTube),
    ];
}

impl Command {
    /// Parses a line without its CRLF. The returned verb is used for the command counters.
    pub fn parse(line: &[u8]) -> Result<(CommandName, Command), ParseError> {
        if line.contains(&0) {
            return Err(ParseError::BadFormat);
        }
        let begun = CommandName::ALL.iter().find(|(beginning, _)| line.starts_with(beginning.as_bytes()));
        let (beginning, verb) = begun.ok_or(ParseError::Unknown)?;
        let command = arguments(*verb, ArgParser(&line[beginning.len()..])).ok_or(ParseError::BadFormat)?;
        Ok((*verb, command))
    }
}

/// Parses the arguments after the command name. Returns `None` if they are malformed.
fn arguments(verb: CommandName, mut rest: ArgParser<'_>) -> Option<Command> {
    Some(match verb {
        CommandName::Put => Command::Put(rest.put()?),
        CommandName::PeekJob => Command::PeekJob(rest.last_u64()?),
        CommandName::PeekReady => rest.expect_end(Command::PeekReady)?,
        CommandName::PeekDelayed => rest.expect_end(Command::PeekDelayed)?,
        CommandName::PeekBuried => rest.expect_end(Command::PeekBuried)?,
        // beanstalkd ignores what follows this number.
        CommandName::ReserveWithTimeout => {
            let timeout_s = rest.u32().filter(|seconds| *seconds <= TIMEOUT_MAX_S)?;
            Command::ReserveWithTimeout { timeout_s }
        }
        CommandName::ReserveJob => Command::ReserveJob(rest.last_u64()?),
        CommandName::Reserve => rest.expect_end(Command::Reserve)?,
        CommandName::Delete => Command::Delete(rest.last_u64()?),
        CommandName::Release => Command::Release { id: rest.u64()?, priority: rest.u32()?, delay_s: rest.last_u32()? },
        CommandName::Bury => Command::Bury { id: rest.u64()?, priority: rest.last_u32()? },
        CommandName::Kick => Command::Kick { count: rest.strtoul()? },
        CommandName::KickJob => Command::KickJob(rest.last_u64()?),
        CommandName::Touch => Command::Touch(rest.last_u64()?),
        CommandName::StatsJob => Command::StatsJob(rest.last_u64()?),
        CommandName::StatsTube => Command::StatsTube(parse_tube_name(rest.0)?),
        CommandName::Stats => rest.expect_end(Command::Stats)?,
        CommandName::Use => Command::Use(parse_tube_name(rest.0)?),
        CommandName::Watch => Command::Watch(parse_tube_name(rest.0)?),
        CommandName::Ignore => Command::Ignore(parse_tube_name(rest.0)?),
        CommandName::ListTubesWatched => rest.expect_end(Command::ListTubesWatched)?,
        CommandName::ListTubeUsed => rest.expect_end(Command::ListTubeUsed)?,
        CommandName::ListTubes => rest.expect_end(Command::ListTubes)?,
        CommandName::Quit => Command::Quit,
        CommandName::PauseTube => {
            let name = rest.tube_name();
            Command::PauseTube { delay_s: rest.last_u32()?, tube: parse_tube_name(name)? }
        }
    })
}

/// The part of a line that has not been read yet.
struct ArgParser<'a>(&'a [u8]);

impl<'a> ArgParser<'a> {
    fn expect_end(&self, command: Command) -> Option<Command> {
        self.0.is_empty().then_some(command)
    }

    fn put(&mut self) -> Option<PutArgs> {
        let priority = self.u32()?;
        let delay_s = self.u32()?;
        let ttr_s = self.u32()?;
        let size = self.u32()?;
        Some(PutArgs { priority, delay_s, ttr_s, size, has_trailing_garbage: !self.0.is_empty() })
    }

    /// Parses digits after optional leading spaces.
    fn u64(&mut self) -> Option<u64> {
        self.skip(|byte| byte == b' ');
        let digits = self.take(|byte| byte.is_ascii_digit());
        std::str::from_utf8(digits).ok()?.parse().ok()
    }

    fn u32(&mut self) -> Option<u32> {
        self.u64()?.try_into().ok()
    }

    fn last_u64(&mut self) -> Option<u64> {
        self.u64().filter(|_| self.0.is_empty())
    }

    fn last_u32(&mut self) -> Option<u32> {
        self.last_u64()?.try_into().ok()
    }

    /// Parses the count of a `kick` like C's `strtoul`, which allows a sign and ignores trailing characters.
    fn strtoul(&mut self) -> Option<u32> {
        self.skip(|byte| byte.is_ascii_whitespace() || byte == 0x0b);
        let is_negative = self.0.first() == Some(&b'-');
        if matches!(self.0.first(), Some(b'-' | b'+')) {
            self.0 = &self.0[1..];
        }
        if !self.0.first().is_some_and(u8::is_ascii_digit) {
            return None;
        }
        let number = self.u64()?;
        Some(if is_negative { number.wrapping_neg() } else { number } as u32)
    }

    /// Parses a tube name after optional leading spaces.
    fn tube_name(&mut self) -> &'a [u8] {
        self.skip(|byte| byte == b' ');
        self.take(is_tube_name_byte)
    }

    fn skip(&mut self, skipped: impl Fn(u8) -> bool) {
        self.take(skipped);
    }

    fn take(&mut self, taken: impl Fn(u8) -> bool) -> &'a [u8] {
        let end = self.0.iter().position(|byte| !taken(*byte)).unwrap_or(self.0.len());
        let (head, rest) = self.0.split_at(end);
        self.0 = rest;
        head
    }
}

fn is_tube_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-+/;.$_()".contains(&byte)
}

fn parse_tube_name(name: &[u8]) -> Option<Box<str>> {
    let is_valid =
        (1..=TUBE_BYTES_MAX).contains(&name.len()) && name[0] != b'-' && name.iter().copied().all(is_tube_name_byte);
    std::str::from_utf8(name).ok().filter(|_| is_valid).map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(line: &str, expect: Result<Command, ParseError>) {
        assert_eq!(Command::parse(line.as_bytes()).map(|(_, command)| command), expect, "{line}");
    }

    #[test]
    fn commands_are_recognized_by_prefix() {
        for (line, expect) in [
            ("reserve", Ok(Command::Reserve)),
            ("reservex", Err(ParseError::BadFormat)),
            ("reserve-job 7", Ok(Command::ReserveJob(7))),
            ("reserve-job", Err(ParseError::BadFormat)),
            ("delete", Err(ParseError::Unknown)),
            ("put", Err(ParseError::Unknown)),
            ("quitx", Ok(Command::Quit)),
            ("stats-job", Err(ParseError::BadFormat)),
            ("list-tube", Err(ParseError::Unknown)),
            ("", Err(ParseError::Unknown)),
            ("stats\0", Err(ParseError::BadFormat)),
            ("PUT 1 2 3 4", Err(ParseError::Unknown)),
        ] {
            check(line, expect);
        }
    }

    #[test]
    fn numbers_must_be_digits_within_range() {
        for (line, expect) in [
            ("peek 18446744073709551615", Ok(Command::PeekJob(u64::MAX))),
            ("peek 18446744073709551616", Err(ParseError::BadFormat)),
            ("peek   7", Ok(Command::PeekJob(7))),
            ("peek 7 ", Err(ParseError::BadFormat)),
            ("peek -7", Err(ParseError::BadFormat)),
            ("peek 7x", Err(ParseError::BadFormat)),
            ("peek ", Err(ParseError::BadFormat)),
            ("release 7 4294967295 0", Ok(Command::Release { id: 7, priority: u32::MAX, delay_s: 0 })),
            ("release 7 4294967296 0", Err(ParseError::BadFormat)),
            ("bury 7", Err(ParseError::BadFormat)),
            ("reserve-with-timeout 2147483647", Ok(Command::ReserveWithTimeout { timeout_s: 2_147_483_647 })),
            ("reserve-with-timeout 2147483648", Err(ParseError::BadFormat)),
            ("reserve-with-timeout 1x", Ok(Command::ReserveWithTimeout { timeout_s: 1 })),
        ] {
            check(line, expect);
        }
    }

    #[test]
    fn kick_parses_count_leniently() {
        for (line, expect) in [
            ("kick 5", Ok(5)),
            ("kick +5 jobs", Ok(5)),
            ("kick -1", Ok(u32::MAX)),
            ("kick  \t5x", Ok(5)),
            ("kick x", Err(ParseError::BadFormat)),
            ("kick - 5", Err(ParseError::BadFormat)),
            ("kick 99999999999999999999", Err(ParseError::BadFormat)),
        ] {
            check(line, expect.map(|count| Command::Kick { count }));
        }
    }

    #[test]
    fn put_distinguishes_bad_format_from_invalid_numbers() {
        let put = |has_trailing_garbage| {
            Ok(Command::Put(PutArgs { priority: 1, delay_s: 2, ttr_s: 3, size: 4, has_trailing_garbage }))
        };
        check("put 1 2 3 4", put(false));
        check("put 1 2 3 4 ", put(true));
        check("put 1 2 3 4b", put(true));
        check("put 1 2 3", Err(ParseError::BadFormat));
        check("put 1 -2 3 4", Err(ParseError::BadFormat));
    }

    #[test]
    fn tube_names_follow_beanstalkd_rules() {
        let long = "x".repeat(TUBE_BYTES_MAX);
        check(&format!("use {long}"), Ok(Command::Use(long.as_str().into())));
        check(&format!("use {long}x"), Err(ParseError::BadFormat));

        check("use a-+/;.$_()", Ok(Command::Use("a-+/;.$_()".into())));
        for wrong in ["use ", "use -a", "use a b", "use  a", "use a:b", "use ä"] {
            check(wrong, Err(ParseError::BadFormat));
        }

        let paused = |tube: &str| Ok(Command::PauseTube { tube: tube.into(), delay_s: 60 });
        check("pause-tube  a 60", paused("a"));
        check("pause-tubea 60", paused("a"));
        check("pause-tube a", Err(ParseError::BadFormat));
        check("pause-tube -a 60", Err(ParseError::BadFormat));
    }
}
