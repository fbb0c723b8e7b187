//! Renders traces as one self-contained HTML file, which makes no network requests.
//!
//! The page's sources are in `page/`. Each trace is embedded as columnar JSON, so that a browser can load a million
//! events. Strings from a trace are always shown as text, never as markup.

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde::Serialize;
use waltz_core::id::PartitionId;
use waltz_core::text::escape::escape_json;

use crate::event::{Event, Lane};
use crate::sessions::Line;
use crate::states::{Gauge, Value};
use crate::timeline::Timeline;
use crate::{bands, locks, sessions};

const PAGE: &str = include_str!("../page/page.html");
const STYLE: &str = include_str!("../page/style.css");
const SCRIPTS: [&str; 7] = [
    include_str!("../page/run.js"),
    include_str!("../page/difference.js"),
    include_str!("../page/lanes.js"),
    include_str!("../page/list.js"),
    include_str!("../page/logs.js"),
    include_str!("../page/details.js"),
    include_str!("../page/main.js"),
];

/// The largest whole number that a script knows exactly.
const LARGEST: u64 = (1 << 53) - 1;

/// A trace, and the heading to show above it.
#[derive(Debug, Clone, Copy)]
pub struct Told<'a> {
    /// What it is: `seed 42`.
    pub title: &'a str,
    /// The command that repeats it.
    pub command: &'a str,
    /// The run.
    pub chronicle: &'a Timeline,
}

/// Writes a page with these runs; the first one is shown, and can be compared with the others.
///
/// # Errors
/// Those of `out`.
pub fn write_page(out: &mut impl Write, runs: &[Told<'_>]) -> io::Result<()> {
    let mut rest = PAGE;
    while let Some((before, after)) = rest.split_once("{{") {
        let (name, after) = after.split_once("}}").expect("the page closes its braces");
        out.write_all(before.as_bytes())?;
        match name {
            "style" => out.write_all(STYLE.as_bytes())?,
            "scripts" => SCRIPTS.iter().try_for_each(|script| out.write_all(script.as_bytes()))?,
            "runs" => runs.iter().try_for_each(|told| write_run(out, told))?,
            other => unreachable!("the page asks for {other}"),
        }
        rest = after;
    }
    out.write_all(rest.as_bytes())
}

fn write_run(out: &mut impl Write, told: &Told<'_>) -> io::Result<()> {
    let json = serde_json::to_string(&Run::new(told))?;
    out.write_all(b"<script type=\"application/json\" class=\"run\">")?;
    // Within JSON this sign is in texts only; as it is, it could end the element.
    let mut json = json.replace('<', "\\u003c").into_bytes();
    escape_json(&mut json, 0);
    out.write_all(&json)?;
    out.write_all(b"</script>\n")
}

/// A run in columns, one value an event. What there is not is -1. Times, senders and causes are told as
/// distances from the event before, or from the event itself.
#[derive(Default, Serialize)]
struct Run<'a> {
    title: &'a str,
    command: &'a str,
    hosts: &'a [String],
    /// Words that others refer to by their places here.
    words: Vec<&'a str>,
    /// Texts without the parts that have digits.
    sentences: Vec<String>,
    /// Nanoseconds since the event before.
    time: Vec<u64>,
    kind: Vec<usize>,
    host: Vec<i64>,
    peer: Vec<i64>,
    connection: Vec<i64>,
    /// The sentence's place, and the parts that it lacks.
    text: Vec<String>,
    partition: Vec<i64>,
    /// The first and the last transaction.
    first: Vec<i64>,
    last: Vec<i64>,
    /// The last transaction of a mark, and what is said up to there.
    mark: Vec<i64>,
    what: Vec<i64>,
    /// So many events ago, and so many nanoseconds, the message set out.
    sent: Vec<i64>,
    travelled: Vec<i64>,
    /// So many events ago its cause was.
    cause: Vec<i64>,
    bands: Vec<Band>,
    gauges: Vec<Column>,
    /// How the sessions of each partition began.
    sessions: BTreeMap<PartitionId, Vec<Said>>,
    /// For broken promises about a lock: who named it, and what its server knew.
    locks: BTreeMap<usize, Vec<Said>>,
}

/// A sentence about an event.
#[derive(Serialize)]
struct Said {
    event: usize,
    text: String,
    wrong: bool,
}

/// Sentences for the page.
fn said<K: Ord>(lines: BTreeMap<K, Vec<Line>>) -> BTreeMap<K, Vec<Said>> {
    let said = |Line { event, text, is_wrong }| Said { event, text, wrong: is_wrong };
    let all = lines.into_iter();
    all.map(|(key, lines)| (key, lines.into_iter().map(said).collect())).collect()
}

#[derive(Serialize)]
struct Band {
    host: i64,
    kind: &'static str,
    name: String,
    from: usize,
    to: usize,
}

/// What a gauge showed, and from which event on.
#[derive(Serialize)]
struct Column {
    partition: PartitionId,
    host: i64,
    gauge: &'static str,
    /// Which server believes it.
    by: i64,
    from: Vec<usize>,
    /// An id, -1 for a mark before the first one, a word, or nothing.
    shows: Vec<serde_json::Value>,
}

/// Numbers texts by their first occurrence.
#[derive(Default)]
struct Index<T>(BTreeMap<T, usize>);

impl<T: Ord + Clone> Index<T> {
    fn place(&mut self, text: T, texts: &mut Vec<T>) -> usize {
        *self.0.entry(text).or_insert_with_key(|text| {
            texts.push(text.clone());
            texts.len() - 1
        })
    }
}

impl<'a> Run<'a> {
    fn new(told: &Told<'a>) -> Self {
        let timeline = told.chronicle;
        let Timeline { hosts, events, states, .. } = timeline;
        let mut run = Self { title: told.title, command: told.command, hosts, ..Self::default() };
        let mut words = Index::default();
        let mut sentences = Index::default();
        let mut before = 0;
        for (number, event) in events.iter().enumerate() {
            run.time.push(event.at.0 - before);
            before = event.at.0;
            run.kind.push(words.place(event.kind.word(), &mut run.words));
            let (sentence, rest) = split(&event.text);
            let place = sentences.place(sentence, &mut run.sentences);
            run.text.push(format!("{place}{rest}"));
            let up_to = event.about.up_to;
            let what = up_to.map(|up_to| words.place(up_to.what, &mut run.words) as u64);
            run.what.push(whole(what));
            run.push(number, event);
        }
        run.bands = bands::of(timeline).into_iter().map(Band::new).collect();
        run.gauges = states.all().map(|(key, series)| Column::new(*key, series)).collect();
        run.sessions = said(sessions::of(timeline));
        run.locks = said(locks::of(timeline));
        run
    }

    /// What needs no index.
    fn push(&mut self, number: usize, event: &Event) {
        let about = &event.about;
        self.host.push(place(event.host));
        self.peer.push(place(event.peer));
        self.connection.push(whole(event.connection));
        self.partition.push(whole(about.partition.map(|partition| partition.0.into())));
        self.first.push(whole(about.ids.map(|(first, _)| first.0)));
        self.last.push(whole(about.ids.and_then(|(_, last)| last.id()).map(|id| id.0)));
        self.mark.push(whole(about.up_to.and_then(|up_to| up_to.mark.id()).map(|id| id.0)));
        self.sent.push(whole(event.sent.map(|sent| (number - sent.after) as u64)));
        self.travelled.push(whole(event.sent.map(|sent| event.at.0 - sent.at.0)));
        self.cause.push(whole(event.cause.map(|cause| (number - cause) as u64)));
    }
}

impl Band {
    fn new(band: bands::Band) -> Self {
        let bands::Band { host, kind, name, from, to } = band;
        Self { host: place(host), kind, name, from, to }
    }
}

impl Column {
    fn new((partition, host, gauge): crate::states::Key, series: &crate::states::Series) -> Self {
        let (name, by) = match gauge {
            Gauge::Memory => ("memory", None),
            Gauge::Disk => ("disk", None),
            Gauge::Believed(server) => ("believed", Some(server)),
            Gauge::Serving => ("serving", None),
            Gauge::Numbered => ("numbered", None),
            Gauge::Committed => ("committed", None),
            Gauge::Locks => ("locks", None),
        };
        let shows = |value: &Value| match value {
            Value::Gone => serde_json::Value::Null,
            Value::Mark(mark) => whole(mark.id().map(|id| id.0)).into(),
            Value::Count(count) => (*count).into(),
            Value::Word(word) => (*word).into(),
        };
        let (from, shows) = series.iter().map(|(from, value)| (*from, shows(value))).unzip();
        Self { partition, host: place(Some(host)), gauge: name, by: place(by), from, shows }
    }
}

fn place(lane: Option<Lane>) -> i64 {
    whole(lane.map(|lane| lane.0 as u64))
}

fn whole(number: Option<u64>) -> i64 {
    number.map_or(-1, |number| number.min(LARGEST) as i64)
}

/// A text without its parts that have digits, each of which is a `#`, and these, each after a space. So
/// a million lines have a few hundred sentences.
fn split(text: &str) -> (String, String) {
    let mut sentence = String::new();
    let mut rest = String::new();
    for (at, part) in text.split(' ').enumerate() {
        if at > 0 {
            sentence.push(' ');
        }
        if part.contains(|letter: char| letter.is_ascii_digit() || letter == '#') {
            sentence.push('#');
            rest.push(' ');
            rest.push_str(part);
        } else {
            sentence.push_str(part);
        }
    }
    (sentence, rest)
}

#[cfg(test)]
mod tests {
    use waltz_core::time::Time;

    use super::*;
    use crate::testing::early_acknowledgement;
    use crate::{Kind, Notes};

    fn page_of(timeline: &Timeline) -> String {
        let mut page = Vec::new();
        let told = Told { title: "a run", command: "replay", chronicle: timeline };
        write_page(&mut page, &[told]).expect("memory takes it");
        String::from_utf8(page).expect("it is text")
    }

    /// The run that a page holds.
    fn run_of(page: &str) -> serde_json::Value {
        let (_, run) = page.split_once("class=\"run\">").expect("there is a run");
        serde_json::from_str(run.split_once("</script>").expect("it ends").0).expect("it is JSON")
    }

    #[test]
    fn a_page_holds_the_violation_and_leads_back_to_its_cause() {
        let timeline = early_acknowledgement();
        let run = run_of(&page_of(&timeline));
        let word = |number: usize| &run["words"][run["kind"][number].as_u64().unwrap() as usize];
        let violation = timeline.events().len() - 1;
        assert_eq!(word(violation), "violation");
        let step = |number: usize| number - run["cause"][number].as_u64().unwrap() as usize;
        let mut at = violation;
        let mut told = Vec::new();
        for _ in 0..4 {
            at = step(at);
            told.push(timeline.events()[at].text.clone());
        }
        assert!(told[2].contains("acked 0") && told[3].contains("append 0..0"), "{told:#?}");
        let believed =
            run["gauges"].as_array().unwrap().iter().find(|it| it["gauge"] == "believed");
        assert_eq!(believed.unwrap()["shows"], serde_json::json!([-1, 0]));
    }

    #[test]
    fn what_a_run_says_can_not_leave_its_place() {
        let mut notes = Notes::default();
        let evil = "</script><script>alert(1)</script> {{runs}}";
        let host = notes.lane(evil);
        notes.add(Event::new(Time(1), Kind::Note, evil.to_owned()).on(host));
        let page = page_of(&notes.finish());
        assert!(!page.contains("<script>alert"), "it is escaped");
        assert_eq!(run_of(&page)["hosts"][0], evil);
    }

    #[test]
    fn a_page_needs_no_other_file() {
        let page = page_of(&Notes::default().finish());
        for link in ["http:", "https:", "src=", "href=", "@import", "url("] {
            assert!(!page.contains(link), "{link}");
        }
        assert!(!page.contains("{{"), "everything is filled in");
    }

    #[test]
    fn a_sentence_and_its_parts_make_the_text_again() {
        for text in ["p0 s1: append 3..3, committed 2", "", "a  b", " # 1 ", "no digit\nhere"] {
            let (sentence, rest) = split(text);
            let mut parts = rest.split(' ').skip(1);
            let words = sentence.split(' ');
            let again = words.map(|word| if word == "#" { parts.next().unwrap() } else { word });
            assert_eq!(again.collect::<Vec<_>>().join(" "), text);
        }
    }
}
