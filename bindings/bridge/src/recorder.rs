//! Records the metrics of one client, for the language's own exporter to read.
//!
//! The recorder is local to the client's thread, where the client registers all of its instruments.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use waltz_client::Client;

use crate::engine::locked;
use crate::value::{Value, list};

/// Every append would change this gauge from two threads, so the snapshot asks the client instead.
const PENDING_CALLS: &str = "waltz_client_pending_calls";

/// The upper bounds of the buckets of all histograms, in microseconds.
const BOUNDS: [u64; 17] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000, 30_000_000,
];

/// The metrics of one client, by name.
#[derive(Default)]
pub(crate) struct ClientRecorder(Mutex<BTreeMap<String, Family>>);

/// The instruments of one name.
#[derive(Default)]
struct Family {
    kind: &'static str,
    help: String,
    instruments: BTreeMap<Key, Instrument>,
}

#[derive(Clone)]
enum Instrument {
    Counter(Arc<AtomicU64>),
    /// The bits of an `f64`.
    Gauge(Arc<AtomicU64>),
    Histogram(Arc<Buckets>),
}

#[derive(Default)]
struct Buckets {
    /// Not cumulative. The last one has no upper bound.
    counts: [AtomicU64; BOUNDS.len() + 1],
    sum_micros: AtomicU64,
}

impl HistogramFn for Buckets {
    fn record(&self, seconds: f64) {
        let micros = (seconds * 1e6 + 0.5) as u64;
        let bucket = BOUNDS.partition_point(|bound| *bound < micros);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_micros.fetch_add(micros, Ordering::Relaxed);
    }
}

impl Buckets {
    /// The count, the sum, and each upper bound with its cumulative count.
    fn read(&self) -> Value {
        let mut count = 0;
        let cumulative = self.counts.each_ref().map(|bucket| {
            count += bucket.load(Ordering::Relaxed);
            count
        });
        let buckets = BOUNDS.into_iter().zip(cumulative).map(|(bound, count)| list![bound, count]);
        list![count, self.sum_micros.load(Ordering::Relaxed), buckets.collect::<Value>()]
    }
}

fn read_float(bits: &AtomicU64) -> u64 {
    f64::from_bits(bits.load(Ordering::Relaxed)) as u64
}

impl Family {
    fn samples(&self) -> Value {
        let samples = self.instruments.iter().map(|(key, instrument)| {
            let labels = key.labels().map(|label| list![label.key(), label.value()]);
            let value = match instrument {
                Instrument::Counter(count) => count.load(Ordering::Relaxed).into(),
                Instrument::Gauge(bits) => read_float(bits).into(),
                Instrument::Histogram(buckets) => buckets.read(),
            };
            list![labels.collect::<Value>(), value]
        });
        samples.collect()
    }
}

fn unlabelled(value: impl Into<Value>) -> Value {
    list![list![list![], value.into()]]
}

/// The name, help and samples of the gauges that are derived from the client's health.
fn health_gauges(client: &Client) -> [(&'static str, &'static str, Value); 3] {
    let health = client.health();
    let lags = health.partitions.iter().filter_map(|(id, partition)| {
        Some(list![list![list!["partition", id.0.to_string()]], partition.lag()?])
    });
    [
        (
            "waltz_client_connected",
            "1 while at least one node answers, otherwise 0",
            unlabelled(health.is_connected()),
        ),
        (
            "waltz_client_healthy",
            "1 while the client is connected, all partitions are ready and no handler is stuck, otherwise 0",
            unlabelled(health.is_healthy()),
        ),
        (
            "waltz_client_partition_lag",
            "Transactions that are known to be committed and are not applied yet; by `partition`",
            lags.collect(),
        ),
    ]
}

impl ClientRecorder {
    /// Lists the name, kind, help and samples of each metric, sorted by name.
    pub(crate) fn snapshot(&self, client: &Client) -> Value {
        let mut metrics = BTreeMap::new();
        for (name, help, samples) in health_gauges(client) {
            metrics.insert(name.to_owned(), list![name, "gauge", help, samples]);
        }
        let pending = client.pending() as u64;
        for (name, family) in locked(&self.0).iter() {
            let samples =
                if name == PENDING_CALLS { unlabelled(pending) } else { family.samples() };
            let metric = list![name.as_str(), family.kind, family.help.as_str(), samples];
            metrics.insert(name.clone(), metric);
        }
        metrics.into_values().collect()
    }

    fn describe(&self, name: &KeyName, kind: &'static str, help: SharedString) {
        let mut families = locked(&self.0);
        let family = families.entry(name.as_str().to_owned()).or_default();
        family.kind = kind;
        family.help = help.into_owned();
    }

    /// Returns the instrument of a key, which is `new` unless the key was registered before.
    fn register(&self, key: &Key, new: Instrument) -> Instrument {
        let mut families = locked(&self.0);
        let family = families.entry(key.name().to_owned()).or_default();
        family.instruments.entry(key.clone()).or_insert(new).clone()
    }
}

impl Recorder for ClientRecorder {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, "counter", help);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, "gauge", help);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, "histogram", help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        match self.register(key, Instrument::Counter(Arc::default())) {
            Instrument::Counter(count) => Counter::from_arc(count),
            _ => Counter::noop(),
        }
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        match self.register(key, Instrument::Gauge(Arc::default())) {
            Instrument::Gauge(bits) if key.name() != PENDING_CALLS => Gauge::from_arc(bits),
            _ => Gauge::noop(),
        }
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        match self.register(key, Instrument::Histogram(Arc::default())) {
            Instrument::Histogram(buckets) => Histogram::from_arc(buckets),
            _ => Histogram::noop(),
        }
    }
}
