//! Tests that a change comes back from its JSON exactly or is refused, with the cases that all languages share and with
//! drawn values.

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::fmt::Debug;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use waltz_client::errors::EntityError;
use waltz_client::testing::TestCluster;
use waltz_client::{Client, DecideError, Entity, Evolution, NoDatabase, decode_change};
use waltz_core::time::Random;

const CASES: &str = include_str!("../../../bindings/changes.tsv");

/// The changes of the shared cases. Strings stand in for decimals, dates and UUIDs, whose crates write the same text.
#[derive(Debug, Clone, Serialize, Deserialize)]
enum Change {
    Cancelled,
    Paid {
        amount: String,
        note: Option<String>,
    },
    Shipped {
        at: Instant,
        due: String,
    },
    Counted {
        small: i64,
        large: i128,
        ratio: f64,
        done: bool,
    },
    #[serde(rename = "Placed.v2")]
    Placed {
        order_id: String,
        items: Vec<Item>,
        seats: BTreeMap<u32, String>,
        speed: Speed,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Item {
    sku: String,
    unit_price: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Speed {
    Standard,
    Express,
}

/// It is written with 0, 3, 6 or 9 digits, like a `DateTime<Utc>` of `chrono`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Instant(String);

impl TryFrom<String> for Instant {
    type Error = jiff::Error;

    fn try_from(text: String) -> Result<Self, jiff::Error> {
        let time: jiff::Timestamp = text.parse()?;
        let is_enough = |digits: &u32| time.subsec_nanosecond() % 10_i32.pow(9 - digits) == 0;
        let digits = [0, 3, 6].into_iter().find(is_enough).unwrap_or(9) as usize;
        Ok(Self(format!("{time:.digits$}")))
    }
}

#[derive(Serialize, Deserialize)]
struct PlacedV1 {
    id: String,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Untyped {
    Paid { cents: u64 },
}

#[derive(Clone, Default)]
struct Order;

impl Entity for Order {
    const KIND: &str = "order";
    type Change = Change;

    fn apply(&mut self, _: &Change) {}

    fn evolution() -> Evolution<Change> {
        Evolution::new()
            .retired("Paid.terminal")
            .upcast("Placed", |PlacedV1 { id }| Change::Placed {
                order_id: id,
                items: Vec::new(),
                seats: BTreeMap::new(),
                speed: Speed::Standard,
            })
            .upcast_untyped(|Untyped::Paid { cents }| {
                let amount = format!("{}.{:02}", cents / 100, cents % 100);
                Some(Change::Paid { amount, note: None })
            })
    }
}

/// Its state is its latest change.
#[derive(Clone)]
struct Latest<C>(Option<C>);

impl<C> Default for Latest<C> {
    fn default() -> Self {
        Self(None)
    }
}

impl<C: Clone + Serialize + DeserializeOwned + Send + Sync + 'static> Entity for Latest<C> {
    const KIND: &str = "latest";
    type Change = C;

    fn apply(&mut self, change: &C) {
        self.0 = Some(change.clone());
    }
}

/// Appends a change, and returns what a new handle loads, or why the change was refused.
async fn round_trip<C>(client: &Client, key: &str, change: C) -> Result<C, String>
where
    Latest<C>: Entity<Change = C>,
    C: Clone + Send + 'static,
{
    let decide = move |_: &Latest<C>| Ok::<_, Infallible>((vec![change.clone()], ()));
    let decided = client.entities(1).decide(key, decide).await;
    let loaded = client.entities(1).read(key, |it: &Latest<C>| it.0.clone()).await.unwrap();
    match (decided, loaded) {
        (Ok(()), Some(loaded)) => Ok(loaded),
        (Err(DecideError::Failed(EntityError::Unwritable(reason))), None) => Err(reason),
        (decided, _) => panic!("the log contradicts {decided:?}"),
    }
}

async fn start() -> (TestCluster, Client) {
    let cluster = TestCluster::with_partitions(1);
    let client = cluster.client(NoDatabase::newest()).await;
    (cluster, client)
}

#[tokio::test(start_paused = true)]
async fn the_shared_cases_pass() {
    let (_cluster, client) = start().await;
    for line in CASES.lines().filter(|line| !line.starts_with('#')) {
        let [kind, name, stored, expected] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line} has no four columns");
        };
        match (kind, decode_change::<Order>(stored.as_bytes(), true)) {
            ("write" | "read", Ok(change)) => {
                let loaded = round_trip(&client, name, change).await.expect(name);
                assert_eq!(serde_json::to_string(&loaded).unwrap(), expected);
            }
            ("partial", Err(error)) if error.is_partial() => {
                assert!(error.to_string().contains(&format!("`{expected}`")), "{name}: {error}");
                decode_change::<Order>(stored.as_bytes(), false).expect(name);
            }
            ("unreadable", Err(_)) => {}
            (_, decoded) => panic!("{name}: {decoded:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_that_would_not_come_back_is_refused_with_its_field() {
    #[derive(Debug, Clone, Serialize, Deserialize)]
    enum Lossy {
        Rated { score: f64 },
        Seated { guest: Option<Option<String>> },
        Mapped { cells: BTreeMap<(u8, u8), u8> },
    }
    #[derive(Debug, Clone, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Ambiguous {
        Deposit(u32),
        Withdrawal(u32),
    }
    let (_cluster, client) = start().await;
    let cases = [
        (Lossy::Rated { score: f64::NAN }, "`Rated.score`"),
        (Lossy::Seated { guest: Some(None) }, "`guest`"),
        (Lossy::Mapped { cells: [((1, 2), 3)].into() }, "`cells`"),
    ];
    for (change, field) in cases {
        let reason = round_trip(&client, "a", change).await.unwrap_err();
        assert!(reason.contains(field), "{reason}");
    }
    let reason = round_trip(&client, "a", Ambiguous::Withdrawal(5)).await.unwrap_err();
    assert!(reason.contains("another variant"), "{reason}");
}

#[test]
fn aliases_omitted_defaults_and_sets_are_understood_completely() {
    #[derive(Debug, Clone, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Booked {
            #[serde(alias = "cents")]
            amount: i64,
            #[serde(default, skip_serializing_if = "String::is_empty")]
            note: String,
            seats: HashSet<u32>,
        },
    }
    let decode = |rest: &str| {
        let json = format!(r#"{{"type":"Booked","seats":[1,2,3,4,5,6,7,8],{rest}}}"#);
        decode_change::<Latest<Tagged>>(json.as_bytes(), true)
    };
    decode(r#""cents":5,"note":"""#).unwrap();
    assert!(decode(r#""cents":5,"tip":1"#).unwrap_err().to_string().contains("`tip`"));
}

#[test]
fn a_change_without_fields_can_get_optional_ones() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    enum Newer {
        Cancelled { reason: Option<String> },
    }
    let decoded = decode_change::<Latest<Newer>>(br#""Cancelled""#, true);
    assert_eq!(decoded, Ok(Newer::Cancelled { reason: None }));
    assert!(decode_change::<Latest<String>>(br#"{"Cancelled":{}}"#, true).is_err());
}

/// A value of a drawn type. Some of these have no JSON that tells them from another.
#[derive(Debug, Clone, Serialize, Deserialize)]
enum Drawn {
    Unit,
    Signed(i128),
    Unsigned(u64),
    Double(f64),
    Single(Option<f32>),
    Text(String),
    Nested(Option<Option<Box<Drawn>>>),
    List(Vec<Drawn>),
    ByNumber(BTreeMap<i64, Drawn>),
    ByPair(BTreeMap<(u8, bool), Drawn>),
    Record { inner: Box<Drawn>, nothing: Option<()> },
    Either { number: Either },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Either {
    Small(u8),
    Large(u64),
}

fn draw(random: &mut Random, depth: u32) -> Drawn {
    let (bits, choice) = (random.bits(), random.bits() as usize >> 8);
    let variant = random.bits() % if depth == 0 { 7 } else { 12 };
    let mut inner = || draw(random, depth - 1);
    let count = 0..choice % 3;
    match variant {
        0 => Drawn::Unit,
        1 => Drawn::Signed(i128::from(bits.cast_signed()) << (choice % 65)),
        2 => Drawn::Unsigned(bits >> (choice % 64)),
        3 => Drawn::Double([f64::from_bits(bits), -0.0, 5e-324, f64::INFINITY][choice % 4]),
        4 => Drawn::Single([Some(f32::from_bits(bits as u32)), None, Some(f32::NAN)][choice % 3]),
        5 => {
            let char = |byte: u8| char::from_u32(u32::from(byte) << (choice % 13));
            Drawn::Text(bits.to_le_bytes().into_iter().filter_map(char).collect())
        }
        6 => Drawn::Either { number: Either::Large(bits >> (choice % 64)) },
        7 => Drawn::Nested((choice % 4 > 0).then(|| (choice % 4 > 1).then(|| inner().into()))),
        8 => Drawn::List(count.map(|_| inner()).collect()),
        9 => Drawn::ByNumber(count.map(|it| (bits.cast_signed() >> it, inner())).collect()),
        10 => Drawn::ByPair(count.map(|it| ((it as u8, true), inner())).collect()),
        _ => Drawn::Record { inner: inner().into(), nothing: (choice % 4 == 0).then_some(()) },
    }
}

#[tokio::test(start_paused = true)]
async fn each_drawn_change_comes_back_exactly_or_is_refused() {
    let (_cluster, client) = start().await;
    let text = |value: &dyn Debug| format!("{value:?}");
    let mut refused = 0;
    for seed in 0..300 {
        let change = draw(&mut Random::new(seed), 3);
        let json = serde_json::to_vec(&change).unwrap_or_default();
        let plain = serde_json::from_slice::<Drawn>(&json).ok().map(|it| text(&it));
        match round_trip(&client, &seed.to_string(), change.clone()).await {
            Ok(loaded) => assert_eq!(text(&loaded), text(&change), "seed {seed}"),
            Err(reason) => {
                assert_ne!(plain, Some(text(&change)), "seed {seed} has no cause for: {reason}");
                refused += 1;
            }
        }
    }
    assert!((30..150).contains(&refused), "{refused}");
}
