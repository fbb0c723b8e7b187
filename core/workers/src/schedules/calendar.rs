//! Evaluates cron expressions in time zones, with `croner` and `jiff`.

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use serde::{Deserialize, Serialize};
use waltz_protocol::time::WallTime;

/// A date falls on the same weekday again within 40 years, even the 29th of February.
const SEARCHED_DAYS: usize = 41 * 366;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dialect {
    /// Five fields, or six with seconds first. If both day fields are set, either has to match.
    Unix,
    /// Six fields. Both day fields have to match, weeks begin on Monday, and `L-2` is two days before a month's last.
    Spring,
}

/// The times that match any of several patterns.
pub(super) struct Calendar<'a> {
    expression: &'a str,
    patterns: Vec<Pattern>,
    zone: TimeZone,
}

struct Pattern {
    cron: Cron,
    /// Restricts the matches to the day that is this many days before its month's last, which `croner` can't express.
    before_last: Option<i8>,
}

impl<'a> Calendar<'a> {
    pub(super) fn new(expression: &'a str, zone: &str, dialect: Dialect) -> Result<Self, String> {
        let zone = DateTimeParser::new().parse_time_zone(zone).map_err(|_| {
            format!("the time zone {zone:?} is unknown; use a name such as \"Europe/Berlin\"")
        })?;
        let patterns = match dialect {
            Dialect::Spring if !expression.starts_with('@') => spring_patterns(expression),
            _ => Pattern::new(expression, dialect, None).map(|pattern| vec![pattern]),
        };
        let patterns = patterns
            .map_err(|error| format!("the cron expression {expression:?} is invalid: {error}"))?;
        Ok(Self { expression, patterns, zone })
    }

    pub(super) fn next(&self, after: WallTime) -> Result<WallTime, String> {
        let second = Timestamp::from_second((after.0 / 1_000_000).cast_signed());
        let after =
            ZonedDateTime::new(second.map_err(|error| error.to_string())?, self.zone.clone());
        let first = self.patterns.iter().filter_map(|pattern| pattern.next(&after)).min();
        first
            .map(|time| WallTime(time.as_microsecond().cast_unsigned()))
            .ok_or_else(|| format!("the cron expression {:?} matches no time", self.expression))
    }
}

impl Pattern {
    fn new(expression: &str, dialect: Dialect, before_last: Option<i8>) -> Result<Self, String> {
        let parser = CronParser::builder()
            .year(Year::Disallowed)
            .sloppy_ranges(true)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .dom_and_dow(dialect == Dialect::Spring)
            .build();
        Ok(Self { cron: parser.parse(expression).map_err(|error| error.to_string())?, before_last })
    }

    fn next(&self, after: &ZonedDateTime) -> Option<Timestamp> {
        let mut found = self.cron.find_next_occurrence(after, false).ok()?;
        for _ in 0..SEARCHED_DAYS {
            if self.before_last.is_none_or(|days| found.days_in_month() - found.day() == days) {
                return Some(found.timestamp());
            }
            found = self.cron.find_next_occurrence(&found.end_of_day().ok()?, false).ok()?;
        }
        None
    }
}

/// Rewrites a zone such as `UTC+2` as the offset `+02:00`, and returns any other zone unchanged.
///
/// `Calendar` reads `UTC+2` as POSIX does: two hours *behind* UTC. It has to keep doing so, because that is the meaning
/// of the definitions that 0.1.4 stored. So the correction is made before a definition is stored.
pub fn portable_zone(zone: String) -> String {
    let offset = |zone: &str| {
        let (name, rest) = zone.split_at(zone.find(['+', '-'])?);
        let (sign, amount) = rest.split_at(1);
        let is_utc = ["UTC", "GMT", "UT"].iter().any(|utc| utc.eq_ignore_ascii_case(name));
        let is_number =
            |part: &str| matches!(part.as_bytes(), [b'0'..=b'9'] | [b'0'..=b'9', b'0'..=b'9']);
        let padded = |part| is_number(part).then(|| format!("{part:0>2}"));
        let mut parts: Vec<_> = amount.split(':').map(padded).collect::<Option<_>>()?;
        parts.resize(parts.len().max(2), "00".to_owned());
        // Without an offset both readings agree, and the definition stays the same.
        let is_ambiguous = is_utc && parts.iter().any(|part| part != "00");
        is_ambiguous.then(|| format!("{sign}{}", parts.join(":")))
    };
    offset(&zone).unwrap_or(zone)
}

/// Returns the text to store for an expression. `Calendar` misreads some forms, and has to keep doing so, because that is
/// the meaning of the definitions that 0.1.4 stored. The returned text avoids those forms.
pub fn portable_expression(expression: &str, dialect: Dialect) -> String {
    let mut fields: Vec<_> = expression.split_whitespace().map(str::to_owned).collect();
    if let [_, _, .., days, _, weekdays] = &mut fields[..] {
        *weekdays = match dialect {
            Dialect::Unix => portable_unix_weekdays(days, weekdays),
            Dialect::Spring => portable_spring_weekdays(weekdays),
        };
    }
    fields.join(" ")
}

/// In Vixie cron, both day fields have to match if either begins with `*`, as `*/7` does. `croner` makes that exception
/// only for a plain `*`, and otherwise needs a `+` before the weekdays.
fn portable_unix_weekdays(days: &str, weekdays: &str) -> String {
    let is_unrestricted = |field: &str| matches!(field.split(',').next(), Some("*" | "?"));
    let has_star = days.starts_with('*') || weekdays.starts_with('*');
    let matches_both =
        is_unrestricted(days) || is_unrestricted(weekdays) || weekdays.starts_with('+');
    if has_star && !matches_both { format!("+{weekdays}") } else { weekdays.to_owned() }
}

/// The range from Sunday to Sunday is one day, but [`spring_weekday`] makes it the whole week.
fn portable_spring_weekdays(weekdays: &str) -> String {
    let is_sunday =
        |item: &str| item.to_uppercase().replace("SUN", "7").split('/').next() == Some("7-7");
    let items = weekdays.split(',').map(|item| if is_sunday(item) { "SUN" } else { item });
    items.collect::<Vec<_>>().join(",")
}

/// Translates an expression of Spring into one pattern for each combination of the items in its two day fields.
fn spring_patterns(expression: &str) -> Result<Vec<Pattern>, String> {
    let expression = expression.to_uppercase();
    let [second, minute, hour, days, month, weekdays] =
        expression.split_whitespace().collect::<Vec<_>>()[..]
    else {
        return Err("it needs six fields, the first of which has the seconds".to_owned());
    };
    let mut patterns = Vec::new();
    for weekday in weekdays.split(',').map(spring_weekday) {
        for day in days.split(',') {
            let before_last = day.strip_prefix("L-").and_then(|days| days.parse().ok());
            let day = if before_last.is_some() { "*" } else { day };
            let text = format!("{second} {minute} {hour} {day} {month} {weekday}");
            patterns.push(Pattern::new(&text, Dialect::Spring, before_last)?);
        }
    }
    Ok(patterns)
}

/// Spring counts steps from Monday to Sunday, and lets a range begin with Sunday as 7.
fn spring_weekday(item: &str) -> String {
    let item = item.replace("SUN", "7");
    match (item.strip_prefix("7-"), item.split_once('/')) {
        (Some(rest), _) => format!("0-{rest}"),
        (_, Some(("*", step))) => format!("1-7/{step}"),
        (_, Some((first, step))) if !first.contains('-') => format!("{first}-7/{step}"),
        _ => item,
    }
}
