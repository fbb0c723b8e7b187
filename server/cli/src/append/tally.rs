//! Counts the committed, refused and in-doubt lines of `waltz append -`, and builds its final summary.

use std::fmt;

use waltz_core::text::escape::Escaped;

use super::lines::Line;

/// What became of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fate {
    /// It is in the log.
    Committed,
    /// It is not and never will be, for this reason.
    Refused(String),
    /// It may be in the log or not, for this reason.
    InDoubt(String),
}

/// The numbers of some lines, ascending.
#[derive(Debug, Default)]
struct Numbers {
    count: u64,
    /// The first of them, as ranges.
    ranges: Vec<(u64, u64)>,
    /// Whether some are in no range any more.
    has_more: bool,
}

impl Numbers {
    /// Nobody reads more.
    const RANGES: usize = 20;

    fn add(&mut self, line: u64) {
        self.count += 1;
        let is_full = self.ranges.len() == Self::RANGES;
        match self.ranges.last_mut() {
            _ if self.has_more => {}
            Some((_, last)) if *last + 1 == line => *last = line,
            _ if is_full => self.has_more = true,
            _ => self.ranges.push((line, line)),
        }
    }
}

impl fmt::Display for Numbers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = |(first, last): &(u64, u64)| match first == last {
            true => first.to_string(),
            false => format!("{first}-{last}"),
        };
        let ranges: Vec<_> = self.ranges.iter().map(range).collect();
        let more = if self.has_more { " and more" } else { "" };
        write!(f, "{} ({}{more})", self.count, ranges.join(", "))
    }
}

/// Counts lines by their fates, in their order.
#[derive(Debug, Default)]
pub(super) struct Tally {
    read: u64,
    committed: u64,
    refused: Numbers,
    in_doubt: Numbers,
    /// How many of the last lines were empty.
    empty: u64,
    /// Whether there is one line, with carriage returns in it.
    has_returns: bool,
    /// The first line that has a NUL byte.
    first_with_nul: Option<u64>,
    /// The first line that is not known to be committed, and why.
    first: Option<(u64, Fate)>,
    /// Why nothing follows the lines that were read, if the input did not end there.
    broken_off: Option<String>,
}

impl Tally {
    /// Counts a line that was read; returns its number, from 1.
    pub(super) fn read(&mut self, line: &Line) -> u64 {
        self.read += 1;
        let has = |what: fn(&[u8]) -> bool| matches!(line, Line::Data(data) if what(data));
        self.empty = if has(<[u8]>::is_empty) { self.empty + 1 } else { 0 };
        self.has_returns = self.read == 1 && has(|data| data.contains(&b'\r'));
        if self.first_with_nul.is_none() && has(|data| data.contains(&0)) {
            self.first_with_nul = Some(self.read);
        }
        self.read
    }

    /// What follows can't be read.
    pub(super) fn break_off(&mut self, error: &dyn fmt::Display) {
        let line = self.read + 1;
        self.broken_off = Some(format!("line {line} of standard input can't be read: {error}"));
    }

    /// A signal has stopped the reading.
    pub(super) fn interrupt(&mut self) {
        let line = self.read + 1;
        self.broken_off = Some(format!(
            "interrupted; resume with line {line} of the input, as `tail -n +{line}` does"
        ));
    }

    /// Counts what became of a line.
    pub(super) fn add(&mut self, line: u64, fate: Fate) {
        match fate {
            Fate::Committed => self.committed += 1,
            Fate::Refused(_) => self.refused.add(line),
            Fate::InDoubt(_) => self.in_doubt.add(line),
        }
        if fate != Fate::Committed {
            self.first.get_or_insert((line, fate));
        }
    }

    /// What a person has to know: the first line that is not committed, and what became of the others.
    /// Nothing when each line's answer was told, all are committed, and they look as they were meant.
    /// `has_given_up`: perhaps there is more input.
    pub(super) fn summary(&self, has_given_up: bool, was_told: bool) -> Option<String> {
        let first = match &self.first {
            Some((line, Fate::InDoubt(why))) => {
                Some(format!("line {line} may or may not be committed: {why}"))
            }
            Some((line, Fate::Refused(why))) => {
                Some(format!("line {line} is not committed: {why}"))
            }
            Some((_, Fate::Committed)) | None => None,
        };
        let empty = (self.empty > 0).then(|| {
            let empty = self.empty;
            format!(
                "the last lines of the input are empty ({empty}); each is a record without data"
            )
        });
        let returns = self.has_returns.then(|| {
            "the input is one line with carriage returns (CR) in it, and one record; lines end with a \
             line feed (LF)"
                .to_owned()
        });
        let nul = self.first_with_nul.map(|line| {
            format!(
                "line {line} has NUL bytes, which are taken as data; input in UTF-16 is converted only \
                 if it starts with a byte order mark"
            )
        });
        let notes = [&first, &self.broken_off, &empty, &returns, &nul];
        let mut text: Vec<String> =
            notes.into_iter().flatten().map(|note| Escaped(note).to_string()).collect();
        if first.is_some() || self.broken_off.is_some() || !was_told {
            let mut counts = format!("lines read: {}, committed: {}", self.read, self.committed);
            if self.refused.count > 0 {
                counts += &format!(", not committed: {}", self.refused);
            }
            if self.in_doubt.count > 0 {
                counts += &format!(", in doubt: {}", self.in_doubt);
            }
            if has_given_up || self.broken_off.is_some() {
                counts += "; no later lines were appended";
            }
            text.push(counts);
        }
        (!text.is_empty()).then(|| text.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(data: &'static [u8]) -> Line {
        Line::Data(data.into())
    }

    #[test]
    fn the_first_line_that_is_not_committed_is_named_and_the_others_are_counted() {
        let mut tally = Tally::default();
        let refused = || Fate::Refused("too long".to_owned());
        assert_eq!(tally.summary(false, true), None);
        for fate in [Fate::Committed, refused(), Fate::InDoubt("silence".to_owned()), refused()] {
            let number = tally.read(&line(b"data"));
            tally.add(number, fate);
        }
        let expected = "line 2 is not committed: too long\n\
            lines read: 4, committed: 1, not committed: 2 (2, 4), in doubt: 1 (3)";
        assert_eq!(tally.summary(false, true).as_deref(), Some(expected));
        let more = format!("{expected}; no later lines were appended");
        assert_eq!(tally.summary(true, true), Some(more));
    }

    #[test]
    fn lines_are_named_by_ranges_and_the_first_of_many_only() {
        let mut numbers = Numbers::default();
        (3..6).chain([8]).for_each(|line| numbers.add(line));
        assert_eq!(numbers.to_string(), "4 (3-5, 8)");
        (5..40).chain(80..90).for_each(|line| numbers.add(2 * line));
        assert_eq!(numbers.ranges.len(), Numbers::RANGES);
        assert!(numbers.to_string().ends_with(", 44 and more)"), "{numbers}");
    }

    #[test]
    fn nul_bytes_are_reported_as_possible_utf16() {
        let mut tally = Tally::default();
        for data in [&b"a"[..], b"b\0", b"\0"] {
            let number = tally.read(&line(data));
            tally.add(number, Fate::Committed);
        }
        let note = tally.summary(false, true).unwrap();
        assert!(note.starts_with("line 2 has NUL bytes") && note.contains("UTF-16"), "{note}");
    }

    #[test]
    fn input_that_breaks_off_or_ends_in_empty_lines_is_told() {
        let mut tally = Tally::default();
        for data in [&b""[..], b"a\rb"] {
            let number = tally.read(&line(data));
            tally.add(number, Fate::Committed);
        }
        assert_eq!(tally.summary(false, true), None);
        let untold = tally.summary(false, false);
        assert_eq!(untold.as_deref(), Some("lines read: 2, committed: 2"));
        let number = tally.read(&line(b""));
        tally.add(number, Fate::Committed);
        let expected = "the last lines of the input are empty (1); each is a record without data";
        assert_eq!(tally.summary(false, true).as_deref(), Some(expected));
        tally.break_off(&"no");
        let expected = format!(
            "line 4 of standard input can't be read: no\n{expected}\n\
            lines read: 3, committed: 3; no later lines were appended"
        );
        assert_eq!(tally.summary(false, true), Some(expected));

        let mut old = Tally::default();
        let number = old.read(&line(b"a\rb"));
        old.add(number, Fate::Committed);
        assert!(old.summary(false, true).unwrap().contains("with carriage returns"));
    }
}
