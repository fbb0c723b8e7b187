//! The rule for all languages by which a program has understood a stored change completely.
//!
//! The program decodes the change with its usual library and encodes the result again. This module compares the two texts:
//!
//! - Each stored field has to be read, unless it is `null` or retired.
//! - A number keeps its value, also in a string, and a time keeps its fraction of a second.
//! - The order of fields and items, the spelling of other strings, and fields that only the result has don't matter.
//!
//! A field that the result lacks may still have been read, under an alias or as a default that is not written. So such a
//! loss has a *probe*: the change with nonsense in that field. A type that ignores the field decodes the probe to the same
//! value as the change.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use super::json::{Node, Shape};

/// A value that fits no usual type, and is no default.
const NONSENSE: &[u8] = br#"[[{"":[]}]]"#;
/// Every decimal number with so many digits survives a double.
const SAFE_DIGITS: usize = 15;

/// A part of a stored change that a program may have lost.
#[derive(Debug, PartialEq, Eq)]
pub struct Loss {
    /// Names the field and the remedy, but not the value.
    pub message: String,
    /// If this JSON fails to decode, or decodes to another value than the change, the part is not lost.
    pub probe: Option<Vec<u8>>,
}

/// Compares a stored change with the result of decoding and encoding it. A path in `retired` consists of keys with dots
/// between them, and `*` stands for any key.
pub fn change_losses(stored: &[u8], again: &[u8], retired: &[impl AsRef<str>]) -> Vec<Loss> {
    let (stored_tree, again_tree) = match (Node::parse(stored), Node::parse(again)) {
        (Ok(stored), Ok(again)) => (stored, again),
        (Err(reason), _) | (_, Err(reason)) => {
            let message = format!("the change can't be read exactly: {reason}");
            return vec![Loss { message, probe: None }];
        }
    };
    let mut comparison = Comparison {
        retired: retired.iter().map(AsRef::as_ref).collect(),
        numbers: BTreeSet::new(),
        path: Vec::new(),
        findings: Vec::new(),
    };
    comparison.collect_numbers(&again_tree);
    comparison.compare(&stored_tree, Some(&again_tree), None);
    // The items of a long list would otherwise get one probe each.
    let mut seen = BTreeSet::new();
    let findings = comparison.findings.into_iter();
    let findings = findings.filter(|it| seen.insert((it.path.clone(), it.kind, it.keys.clone())));
    findings.map(|finding| finding.into_loss(stored)).collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Missing,
    Repeated,
    Inexact,
}

struct Finding<'a> {
    kind: Kind,
    path: String,
    span: Range<usize>,
    /// The keys of the result's object that lacks the field. They tell the variants in a list apart.
    keys: Vec<&'a str>,
}

impl Finding<'_> {
    fn into_loss(self, stored: &[u8]) -> Loss {
        let place = match &*self.path {
            "" => "the change".to_owned(),
            path => format!("the field `{path}`"),
        };
        let message = match self.kind {
            Kind::Missing => format!(
                "this program does not know {place}; add it to the type, or declare it as retired"
            ),
            Kind::Repeated => format!("{place} occurs twice"),
            Kind::Inexact => format!(
                "{place} would not keep its exact value; give it a type that does, such as a decimal"
            ),
        };
        let probe = || [&stored[..self.span.start], NONSENSE, &stored[self.span.end..]].concat();
        Loss { message, probe: (self.kind == Kind::Missing).then(probe) }
    }
}

struct Comparison<'a> {
    retired: Vec<&'a str>,
    /// All numbers in the result that a double might not hold.
    numbers: BTreeSet<Number>,
    path: Vec<&'a str>,
    findings: Vec<Finding<'a>>,
}

type Tree<'a> = &'a Node<'a>;

impl<'a> Comparison<'a> {
    fn collect_numbers(&mut self, node: Tree<'a>) {
        self.numbers.extend(Number::of(node).filter(Number::is_long));
        let parts = node.members().iter().map(|(_, value)| value).chain(node.items());
        parts.for_each(|part| self.collect_numbers(part));
    }

    fn note(&mut self, kind: Kind, stored: Tree<'a>, parent: Option<Tree<'a>>) {
        let keys = parent.iter().flat_map(|it| it.members()).map(|(key, _)| &**key).collect();
        self.findings.push(Finding { kind, path: self.path.join("."), span: stored.span(), keys });
    }

    /// `again` is the result's counterpart of `stored`, and `parent` is that of the object around `stored`.
    fn compare(&mut self, stored: Tree<'a>, again: Option<Tree<'a>>, parent: Option<Tree<'a>>) {
        if stored.is_null() || again.is_some_and(|again| again.text == stored.text) {
            return;
        }
        let number = Number::of(stored);
        match (&stored.shape, again.map(|again| (again, &again.shape))) {
            (Shape::Object(_), Some((again, Shape::Object(_) | Shape::Text(_)))) => {
                self.compare_members(stored, Some(again));
            }
            (Shape::Array(items), Some((_, Shape::Array(others)))) => {
                self.compare_items(items, others);
            }
            // A number that is too large for a double becomes infinite, which serde writes as `null`.
            (Shape::Number, Some((_, Shape::Null))) if !self.is_retired() => {
                self.note(Kind::Inexact, stored, None);
            }
            (_, Some((again, _))) if number.is_some() && Number::of(again).is_some() => {
                if number != Number::of(again) {
                    self.note(Kind::Inexact, stored, None);
                }
            }
            (Shape::Text(text), Some((_, Shape::Text(other)))) => {
                if fraction(text).zip(fraction(other)).is_some_and(|(own, its)| own != its) {
                    self.note(Kind::Inexact, stored, None);
                }
            }
            _ if self.is_retired() => {}
            _ => {
                self.note(Kind::Missing, stored, parent);
                let is_rounded = |it: Number| it.is_long() && !self.numbers.contains(&it);
                if number.is_some_and(is_rounded) {
                    self.note(Kind::Inexact, stored, None);
                }
                self.compare_members(stored, None);
                self.compare_items(stored.items(), &[]);
            }
        }
    }

    fn compare_members(&mut self, stored: Tree<'a>, again: Option<Tree<'a>>) {
        let others = again.iter().flat_map(|again| again.members());
        let others = BTreeMap::from_iter(others.map(|(key, value)| (&**key, value)));
        let mut seen = BTreeSet::new();
        for (key, value) in stored.members() {
            self.path.push(key);
            // `"X"` is the same as `{"X":{}}`.
            let is_name =
                again.is_some_and(|it| matches!(&it.shape, Shape::Text(name) if name == key));
            if !seen.insert(key) {
                self.note(Kind::Repeated, value, None);
            } else if is_name && matches!(value.shape, Shape::Object(_)) {
                self.compare_members(value, None);
            } else {
                self.compare(value, others.get(&**key).copied(), again);
            }
            self.path.pop();
        }
    }

    /// Pairs the items, which a set may have reordered. An item gets an equal one, or else the first one that fits.
    fn compare_items(&mut self, items: &'a [Node<'a>], others: &'a [Node<'a>]) {
        let mut equal = BTreeMap::<_, VecDeque<_>>::new();
        for (index, other) in others.iter().enumerate() {
            equal.entry(other.text).or_default().push_back(index);
        }
        let mut unpaired = BTreeSet::from_iter(0..others.len());
        let mut rest = Vec::new();
        for item in items {
            match equal.get_mut(item.text).and_then(VecDeque::pop_front) {
                Some(index) => _ = unpaired.remove(&index),
                None => rest.push(item),
            }
        }
        for item in rest {
            if unpaired.is_empty() {
                self.compare(item, None, None);
                continue;
            }
            let start = self.findings.len();
            let mut first_misfit = None;
            let fitting = unpaired.iter().copied().find(|index| {
                self.compare(item, Some(&others[*index]), None);
                let fits = self.findings[start..].iter().all(|it| it.kind == Kind::Missing);
                if !fits {
                    first_misfit.get_or_insert(self.findings.split_off(start));
                }
                fits
            });
            match fitting {
                Some(index) => _ = unpaired.remove(&index),
                None => return self.findings.extend(first_misfit.into_iter().flatten()),
            }
        }
    }

    fn is_retired(&self) -> bool {
        self.retired.iter().any(|pattern| matches(pattern, &self.path))
    }
}

/// A key may contain dots, as in `Placed.v2`, so the pattern can't be split first.
fn matches(pattern: &str, path: &[&str]) -> bool {
    let [key, inner @ ..] = path else { return false };
    [key, "*"].into_iter().filter_map(|key| pattern.strip_prefix(key)).any(|rest| match inner {
        [] => rest.is_empty(),
        _ => rest.strip_prefix('.').is_some_and(|rest| matches(rest, inner)),
    })
}

/// The value of a decimal number: `digits`, without zeros at either end, times ten to the power of `exponent`.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Number {
    is_negative: bool,
    digits: String,
    exponent: i128,
}

impl Number {
    /// Reads a JSON number, or a string that contains only a number.
    fn of(node: &Node<'_>) -> Option<Self> {
        let text = match &node.shape {
            Shape::Number => node.text,
            Shape::Text(text) => text,
            _ => return None,
        };
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let all = Some([whole, fraction].concat()).filter(|all| !all.is_empty())?;
        let significant = all.trim_end_matches('0');
        let shift = whole.len() as i128 - significant.len() as i128;
        let exponent = i128::from(exponent.parse::<i64>().ok()?) + shift;
        Some(match significant.trim_start_matches('0') {
            "" => Self::default(),
            digits => Self { is_negative: text.starts_with('-'), digits: digits.into(), exponent },
        })
    }

    fn is_long(&self) -> bool {
        self.digits.len() > SAFE_DIGITS
    }
}

/// If a text contains a time such as `10:00:00.120`, returns the digits after its seconds, without zeros at the end.
fn fraction(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once(':')?;
    let ([m, n, b':', s, t], _) = rest.as_bytes().split_first_chunk()? else { return None };
    [m, n, s, t].into_iter().all(u8::is_ascii_digit).then(|| {
        let digits = rest[5..].strip_prefix('.').unwrap_or_default();
        let end = digits.find(|char: char| !char.is_ascii_digit()).unwrap_or(digits.len());
        digits[..end].trim_end_matches('0')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists the path of each loss, with `?` if it has a probe.
    fn lost(stored: &str, again: &str) -> String {
        let losses = change_losses(stored.as_bytes(), again.as_bytes(), &["A.v2.old", "m.*.old"]);
        let paths = losses.iter().map(|Loss { message, probe }| {
            let path = message.split('`').nth(1).unwrap_or("all");
            format!("{path}{}", if probe.is_some() { "?" } else { "" })
        });
        Vec::from_iter(paths).join(" ")
    }

    #[test]
    fn only_unread_fields_and_changed_values_are_losses() {
        let cases = [
            (r#"{ "b":2, "\u0061":1, "c":null }"#, r#"{"a":1,"b":2,"d":4}"#, ""),
            (r#"{"a":1,"b":{"c":[true]}}"#, r#"{"a":1}"#, "b? b.c?"),
            (r#"{"a":"x"}"#, r#"{"a":null}"#, "a?"),
            (r#"{"a":"x","a":"y"}"#, r#"{"a":"y"}"#, "a"),
            (r#"{"A.v2":{"old":1,"older":2}}"#, r#"{"A.v2":{}}"#, "A.v2.older?"),
            (r#"{"m":{"k":{"old":1}},"old":1}"#, r#"{"m":{"k":{}}}"#, "old?"),
            (r#"{"A":{}}"#, r#""A""#, ""),
            (r#"{"A":{"b":1}}"#, r#""A""#, "A.b?"),
            (r#"[1.50,100,-0.0,"1E-2",5]"#, r#"[1.5,1e2,0,"0.010","5"]"#, ""),
            ("1234567890123456.78", "1234567890123456.8", "all"),
            (r#"{"a":"0.125"}"#, r#"{"a":"0.12"}"#, "a"),
            (r#"{"a":-1}"#, r#"{"a":1}"#, "a"),
            (r#"{"a":1e999}"#, r#"{"a":null}"#, "a"),
            ("1e999", "Infinity", "all"),
            (r#"{"alias":9007199254740993}"#, r#"{"a":9007199254740992.0}"#, "alias? alias"),
            (r#"{"alias":9007199254740993}"#, r#"{"a":9007199254740993}"#, "alias?"),
            (r#""2027-01-05T12:00:00.120+02:00""#, r#""2027-01-05T10:00:00.12Z""#, ""),
            (r#""2027-01-05T10:00:00.000000001Z""#, r#""2027-01-05T10:00:00Z""#, "all"),
            (r#"{"s":[{"n":1},{"n":2},3]}"#, r#"{"s":[3,{"n":2,"x":0},{"n":1,"x":0}]}"#, ""),
            (r#"{"s":[{"n":1,"x":1},{"n":2,"x":1}]}"#, r#"{"s":[{"n":1},{"n":2}]}"#, "s.x?"),
            (r#"{"s":[0.5,0.10000000000000000001]}"#, r#"{"s":[0.5,0.1]}"#, "s"),
        ];
        for (stored, again, expected) in cases {
            assert_eq!(lost(stored, again), expected, "{stored} against {again}");
        }
    }
}
