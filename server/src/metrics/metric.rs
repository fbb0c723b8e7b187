//! One metric with its samples, and its encoding.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use waltz_core::diagnostics::measure::Histogram;
use waltz_core::id::PartitionId;
use waltz_core::text::escape::{Quoted, is_control};
use waltz_core::text::lists::{LogNames, number};

/// The labels that tell partitions apart: the number by which nodes know one, and what people call it. They
/// come first.
pub(super) const PARTITION: [&str; 2] = ["partition", "name"];
/// The label that only samples of further shards have.
const SHARD: &str = "shard";

/// The texts of [`PARTITION`].
pub(super) fn labels_of(partition: PartitionId, names: &LogNames) -> Vec<String> {
    vec![number(partition), names.partition(partition)]
}

/// A name as the value of a label. OpenMetrics can escape line feeds but no other control character, so a name
/// with one is quoted. So is a name that looks like the result, or two names could share a series.
fn label_value(name: &str) -> Cow<'_, str> {
    let has_control = name.contains(|character| character != '\n' && is_control(character));
    match has_control || (name.starts_with('"') && name.contains('\\')) {
        true => Quoted(name).to_string().into(),
        false => name.into(),
    }
}

/// A metric and its samples.
#[derive(Debug, Clone)]
pub(super) struct Metric {
    /// Its name, without what its kind appends.
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// The names of its labels.
    pub(super) labels: &'static [&'static str],
    /// What it means, with its unit.
    pub(super) help: &'static str,
    /// What counts for several partitions together.
    together: Together,
    samples: Vec<(Vec<String>, Value)>,
    /// Those of further shards, each with the shard's number.
    further: Vec<(u32, Vec<String>, Value)>,
}

/// How a metric behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// What a figure is of several partitions together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Together {
    /// All added up; of flags, how many partitions have it.
    Sum,
    /// That of the worst one, which has the greatest.
    Greatest,
    /// That of the worst one, which has the least.
    Least,
}

/// A sample's value.
#[derive(Debug, Clone)]
pub(super) enum Value {
    Whole(u64),
    Real(f64),
    /// A distribution, and the unit that its values are in.
    Distribution(Histogram, f64),
}

impl Value {
    fn join(&mut self, other: Self, together: Together) {
        match (self, other, together) {
            (Self::Whole(sum), Self::Whole(more), Together::Sum) => *sum += more,
            (Self::Whole(one), Self::Whole(other), Together::Greatest) => *one = other.max(*one),
            (Self::Whole(one), Self::Whole(other), Together::Least) => *one = other.min(*one),
            (Self::Real(one), Self::Real(other), Together::Greatest) => *one = one.max(other),
            (Self::Distribution(sum, _), Self::Distribution(more, _), Together::Sum) => {
                sum.merge(&more);
            }
            (one, other, _) => unreachable!("can't combine {one:?} and {other:?} as {together:?}"),
        }
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Whole(number)
    }
}

impl From<bool> for Value {
    fn from(is_so: bool) -> Self {
        Self::Whole(is_so.into())
    }
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        Self::Real(number)
    }
}

/// What one millionth of a second is in seconds.
pub(super) const MICROSECOND: f64 = 1e-6;

impl Metric {
    /// A count that only grows.
    pub(super) fn counter(name: &'static str, help: &'static str) -> Self {
        Self::new(name, Kind::Counter, help)
    }

    /// A figure that goes up and down.
    pub(super) fn gauge(name: &'static str, help: &'static str) -> Self {
        Self::new(name, Kind::Gauge, help)
    }

    /// A distribution.
    pub(super) fn histogram(name: &'static str, help: &'static str) -> Self {
        Self::new(name, Kind::Histogram, help)
    }

    fn new(name: &'static str, kind: Kind, help: &'static str) -> Self {
        let samples = Vec::new();
        let further = Vec::new();
        Self { name, kind, labels: &[], help, together: Together::Sum, samples, further }
    }

    /// Of several partitions together, this counts instead of the sum.
    pub(super) fn together(self, together: Together) -> Self {
        Self { together, ..self }
    }

    /// Samples are told apart by these.
    pub(super) fn by(self, labels: &'static [&'static str]) -> Self {
        Self { labels, ..self }
    }

    /// Adds the only sample, if there is one.
    pub(super) fn value(self, value: Option<impl Into<Value>>) -> Self {
        self.samples(value.map(|value| (Vec::new(), value)))
    }

    /// Adds samples, each with a text for each label.
    pub(super) fn samples<V: Into<Value>>(
        mut self,
        samples: impl IntoIterator<Item = (Vec<String>, V)>,
    ) -> Self {
        for (labels, value) in samples {
            assert_eq!(labels.len(), self.labels.len(), "{} has its labels", self.name);
            self.samples.push((labels, value.into()));
        }
        self
    }

    /// Adds the samples that a further shard has of the same metric.
    pub(super) fn join(&mut self, other: Self, shard: u32) {
        assert_eq!(self.name, other.name, "all shards have the same metrics");
        let samples = other.samples.into_iter();
        self.further.extend(samples.map(|(labels, value)| (shard, labels, value)));
    }

    /// The same for all partitions together.
    pub(super) fn of_all_partitions(mut self) -> Self {
        let Some((&PARTITION, labels)) = self.labels.split_first_chunk() else { return self };
        self.labels = labels;
        let mut sums: BTreeMap<Vec<String>, Value> = BTreeMap::new();
        for (mut texts, value) in self.samples.drain(..) {
            texts.drain(..PARTITION.len());
            match sums.entry(texts) {
                Entry::Vacant(sum) => drop(sum.insert(value)),
                Entry::Occupied(mut sum) => sum.get_mut().join(value, self.together),
            }
        }
        self.samples.extend(sums);
        self
    }

    fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let kind = match self.kind {
            Kind::Counter => MetricType::Counter,
            Kind::Gauge => MetricType::Gauge,
            Kind::Histogram => MetricType::Histogram,
        };
        let mut encoder = encoder.encode_descriptor(self.name, self.help, None, kind)?;
        for (texts, value) in &self.samples {
            self.encode_sample(&mut encoder, texts, None, value)?;
        }
        for (shard, texts, value) in &self.further {
            self.encode_sample(&mut encoder, texts, Some(&shard.to_string()), value)?;
        }
        Ok(())
    }

    fn encode_sample(
        &self,
        encoder: &mut MetricEncoder<'_>,
        texts: &[String],
        shard: Option<&str>,
        value: &Value,
    ) -> fmt::Result {
        let labels = self.labels.iter().copied().zip(texts.iter().map(|text| label_value(text)));
        let labels: Vec<_> = labels.chain(shard.map(|shard| (SHARD, shard.into()))).collect();
        match labels.is_empty() {
            true => self.encode_value(encoder, value),
            false => self.encode_value(&mut encoder.encode_family(&labels)?, value),
        }
    }

    fn encode_value(&self, encoder: &mut MetricEncoder<'_>, value: &Value) -> fmt::Result {
        match (self.kind, value) {
            (Kind::Counter, Value::Whole(count)) => {
                encoder.encode_counter::<NoLabelSet, _, u64>(count, None)
            }
            (Kind::Counter, Value::Real(count)) => {
                encoder.encode_counter::<NoLabelSet, _, u64>(count, None)
            }
            (_, Value::Whole(number)) => encoder.encode_gauge(number),
            (_, Value::Real(number)) => encoder.encode_gauge(number),
            (_, Value::Distribution(histogram, unit)) => {
                let bound = |(bound, count): (u64, u64)| (bound as f64 * unit, count);
                let mut buckets: Vec<_> = histogram.buckets().map(bound).collect();
                let within: u64 = buckets.iter().map(|(_, count)| count).sum();
                buckets.push((f64::INFINITY, histogram.count() - within));
                let sum = histogram.sum() as f64 * unit;
                encoder.encode_histogram::<NoLabelSet>(sum, histogram.count(), &buckets, None)
            }
        }
    }
}

/// The metrics of one scrape.
#[derive(Debug)]
pub(super) struct Collected(pub(super) Vec<Metric>);

impl Collector for Collected {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|metric| metric.encode(&mut encoder))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(metric: Metric, values: [u64; 3]) -> Metric {
        let names = ["0", "1", "orders/1"].into_iter();
        let sample = |(name, value): (&str, u64)| (vec!["a number".into(), name.into()], value);
        metric.by(&PARTITION).samples(names.zip(values).map(sample))
    }

    #[test]
    fn different_names_have_different_label_values() {
        let values = ["a b\n", "a\r", r"a\r", r#""a\r""#].map(label_value);
        assert_eq!(values, ["a b\n", r#""a\r""#, r"a\r", r#""\"a\\r\"""#]);
    }

    #[test]
    fn partitions_add_up_unless_that_says_nothing() {
        let texts = |metric: Metric| {
            let metric = metric.of_all_partitions();
            format!("{:?} {:?}", metric.labels, metric.samples)
        };
        let appends = Metric::counter("appends", "").by(&["partition", "name", "reason"]).samples(
            [("0", "busy", 1), ("1", "busy", 2), ("1", "stale", 4)].map(|(name, reason, count)| {
                (vec![name.into(), name.into(), reason.into()], count)
            }),
        );
        assert_eq!(texts(appends), r#"["reason"] [(["busy"], Whole(3)), (["stale"], Whole(4))]"#);
        let gauge = || Metric::gauge("gauge", "");
        assert_eq!(texts(of(gauge(), [1, 3, 2])), "[] [([], Whole(6))]");
        assert_eq!(
            texts(of(gauge().together(Together::Greatest), [1, 3, 2])),
            "[] [([], Whole(3))]"
        );
        assert_eq!(texts(of(gauge().together(Together::Least), [1, 0, 1])), "[] [([], Whole(0))]");
        assert_eq!(texts(gauge().value(Some(7))), "[] [([], Whole(7))]");
    }
}
