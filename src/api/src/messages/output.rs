//! A command's output in the API: text, the total number of bytes, and a mark in place of omitted bytes.
//!
//! ```text
//!   written:   |==== head ====|..... omitted .....|==== tail ====|
//!              0                                                 total
//!   text:      head "\n... omitting N bytes ...\n" tail
//! ```
//!
//! A client that follows the output prints what comes after the bytes that it has seen ([`Written::since`]). Texts are
//! never compared, because a command may repeat itself.

/// The known part of one stream. A byte that is not UTF-8 appears in the text as one U+FFFD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written<'t> {
    head: &'t str,
    omitted: u64,
    tail: &'t str,
}

const MARK: (&str, &str) = ("... omitting ", " bytes ...\n");

impl<'t> Written<'t> {
    /// Parses a text when the total number of written bytes is known.
    pub fn of(text: &'t str, total: u64) -> Self {
        let marked = Self::marked(text).filter(|written| written.total() == total && original_length(text) != total);
        marked.unwrap_or_else(|| Self { head: "", omitted: total.saturating_sub(original_length(text)), tail: text })
    }

    /// Parses a text from a finished attempt. The text is either complete or has a mark with the number of omitted
    /// bytes.
    pub fn kept(text: &'t str) -> Self {
        // A command could print a line that looks like the mark, but is unlikely to do so at exactly this offset.
        let is_end = |part: &str| original_length(part) == END_BYTES;
        let marked =
            Self::marked(text).filter(|Self { head, tail, .. }| (head.is_empty() || is_end(head)) && is_end(tail));
        marked.unwrap_or(Self { head: "", omitted: 0, tail: text })
    }

    /// Derives the total number of bytes from the text of a finished attempt. Returns `None` if an older node may have
    /// truncated the text without a mark.
    pub fn total_of_kept(text: &'t str) -> Option<u64> {
        let written = Self::kept(text);
        (!written.is_whole() || written.total() != END_BYTES).then(|| written.total())
    }

    fn marked(text: &'t str) -> Option<Self> {
        let (head, rest) = match text.strip_prefix(MARK.0) {
            Some(rest) => ("", rest),
            None => text.split_once("\n... omitting ")?,
        };
        let (omitted, tail) = rest.split_once(MARK.1)?;
        Some(Self { head, omitted: omitted.parse().ok()?, tail })
    }

    /// Returns the known parts, each with the offset of its first byte.
    pub fn parts(&self) -> [(u64, &'t str); 2] {
        [(0, self.head), (self.total() - original_length(self.tail), self.tail)]
    }

    /// How many bytes the command has written.
    pub fn total(&self) -> u64 {
        original_length(self.head) + self.omitted + original_length(self.tail)
    }

    /// Whether nothing is omitted.
    pub fn is_whole(&self) -> bool {
        self.omitted == 0
    }

    /// Returns how many bytes after offset `offset` are omitted.
    pub fn omitted_since(&self, offset: u64) -> u64 {
        self.omitted.saturating_sub(offset.saturating_sub(original_length(self.head)))
    }

    /// The text after the first `offset` bytes, with a mark if some of it is missing.
    pub fn since(&self, offset: u64) -> String {
        let behind = offset.saturating_sub(original_length(self.head));
        let omitted = self.omitted_since(offset);
        if omitted == 0 {
            return format!("{}{}", after(self.head, offset), after(self.tail, behind - self.omitted));
        }
        let begins = if offset == 0 && self.head.is_empty() { "" } else { "\n" };
        let mark = format!("{begins}{}{omitted}{}", MARK.0, MARK.1);
        format!("{}{mark}{}", after(self.head, offset), self.tail)
    }

    /// The whole text.
    pub fn text(&self) -> String {
        self.since(0)
    }

    /// The same stream, completed with `tail` if that reaches further back.
    #[must_use]
    pub fn with_tail(self, tail: &'t str) -> Self {
        let total = self.total();
        let begins = total.saturating_sub(original_length(tail));
        if begins > total - original_length(self.tail) {
            return self;
        }
        let head_bytes = original_length(self.head);
        let head = &self.head[..self.head.len() - after(self.head, begins.min(head_bytes)).len()];
        Self { head, omitted: begins.saturating_sub(original_length(head)), tail }
    }
}

/// The size of the head and of the tail that a finished attempt stores of a long stream.
const END_BYTES: u64 = 4096;

fn after(text: &str, offset: u64) -> &str {
    let mut position = 0;
    let begins = text.char_indices().find(|(_, char)| {
        let is_there = position >= offset;
        position += original_char_length(*char);
        is_there
    });
    begins.map_or("", |(at, _)| &text[at..])
}

fn original_length(text: &str) -> u64 {
    text.chars().map(original_char_length).sum()
}

fn original_char_length(char: char) -> u64 {
    if char == char::REPLACEMENT_CHARACTER { 1 } else { char.len_utf8() as u64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_returns_new_output_or_omission_marker() {
        let window = Written::of("three\nfour\n", 19);
        for (offset, news) in [
            (0, "... omitting 8 bytes ...\nthree\nfour\n"),
            (3, "\n... omitting 5 bytes ...\nthree\nfour\n"),
            (8, "three\nfour\n"),
            (14, "four\n"),
            (19, ""),
            (30, ""),
        ] {
            assert_eq!(window.since(offset), news, "{offset}");
        }
    }

    #[test]
    fn since_uses_offsets_for_repeated_lines() {
        let window = "y\n".repeat(100);
        assert_eq!(Written::of(&window, 200).since(100), "y\n".repeat(50));
        assert_eq!(Written::of(&window, 1200).since(1100), "y\n".repeat(50));
    }

    #[test]
    fn stored_output_reports_total_length() {
        let head = "a".repeat(4096);
        let tail = "z".repeat(4096);
        let both = format!("{head}\n... omitting 10 bytes ...\n{tail}");
        let written = Written::kept(&both);
        assert_eq!(written.total(), 8202);
        assert_eq!(written.text().as_str(), both.as_str());
        assert_eq!(written.since(4090), format!("aaaaaa\n... omitting 10 bytes ...\n{tail}"));
        assert_eq!(written.since(4100), format!("\n... omitting 6 bytes ...\n{tail}"));
        assert_eq!(written.since(8200), "zz");
        assert_eq!(Written::of(&both, 8202), written);

        let end = format!("... omitting 10 bytes ...\n{tail}");
        assert_eq!(Written::kept(&end).total(), 4106);
        assert_eq!(Written::kept(&end).text(), end);
        for whole in ["", "short\n", "... omitting 7 bytes ...\nis what it printed"] {
            assert_eq!(Written::kept(whole).total(), whole.len() as u64);
            assert!(Written::kept(whole).is_whole());
        }
    }

    #[test]
    fn longer_tail_fills_the_gap() {
        let text = format!("{}\n... omitting 10 bytes ...\n{}", "a".repeat(4096), "z".repeat(4096));
        let tail = |count: usize| format!("{}{}", "-".repeat(count), "z".repeat(4096));
        let written = Written::kept(&text);
        assert!(written.with_tail(&tail(6)).text().contains(&format!("a\n... omitting 4 bytes ...\n{}", tail(6))));
        assert_eq!(written.with_tail(&tail(10)).text(), format!("{}{}", "a".repeat(4096), tail(10)));
        assert_eq!(written.with_tail(&tail(15)).text(), format!("{}{}", "a".repeat(4091), tail(15)));
        assert_eq!(written.with_tail("z"), written);
    }

    #[test]
    fn invalid_utf8_bytes_count_as_one_byte_each() {
        let written = Written::of("caf\u{fffd} ä\n", 8);
        assert!(written.is_whole());
        assert_eq!(written.since(3), "\u{fffd} ä\n");
        assert_eq!(written.since(5), "ä\n");
    }
}
