//! Writes series in Prometheus's text format, straight from a snapshot.

use std::fmt::{self, Write as _};
use std::io::Write as _;

use flate2::write::GzEncoder;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeLabel as _, EncodeLabelSet, EncodeLabelValue, LabelSetEncoder,
    LabelValueEncoder, MetricEncoder, NoLabelSet, prometheus_text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::catalog::{Kind, Metric};
use super::collect;
use super::snapshot::Snapshot;
use crate::telemetry::Histogram;
use crate::telemetry::text::{escaped, shortened};

/// Longer label values are shortened. A topic name has at most 249 bytes.
const LABEL_BYTES_MAX: usize = 512;

/// The content encoding of a response.
#[derive(Clone, Copy)]
pub(crate) enum Encoding {
    Identity,
    Gzip,
}

pub(super) fn render(snapshot: Snapshot, encoding: Encoding) -> Option<Vec<u8>> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(snapshot));
    match encoding {
        Encoding::Identity => {
            let mut text = String::new();
            prometheus_text::encode(&mut text, &registry).ok().map(|()| text.into_bytes())
        }
        Encoding::Gzip => {
            let mut gzip = Gzip(GzEncoder::new(Vec::new(), flate2::Compression::fast()));
            prometheus_text::encode(&mut gzip, &registry).ok().and_then(|()| gzip.0.finish().ok())
        }
    }
}

/// Compresses the text as it is written, so that it is never in memory as a whole.
struct Gzip(GzEncoder<Vec<u8>>);

impl fmt::Write for Gzip {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write_all(text.as_bytes()).map_err(|_| fmt::Error)
    }
}

impl Collector for Snapshot {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        collect::all(self, &mut Exposition(encoder))
    }
}

/// The value of a label.
#[derive(Clone, Copy)]
pub(super) enum Label<'a> {
    /// Text that the node chose or validated, such as a topic name.
    Text(&'a str),
    /// Text that a client chose. It is shortened, and its control characters are escaped.
    Foreign(&'a str),
    Number(i32),
}

impl EncodeLabelValue for Label<'_> {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        match *self {
            Label::Text(text) => encoder.write_str(text),
            // Doubling backslashes first keeps a newline and the two characters `\n` in different series.
            Label::Foreign(text) if text.contains('\\') => {
                encoder.write_str(&shortened(&escaped(&text.replace('\\', "\\\\")), LABEL_BYTES_MAX))
            }
            Label::Foreign(text) => encoder.write_str(&shortened(&escaped(text), LABEL_BYTES_MAX)),
            Label::Number(number) => EncodeLabelValue::encode(&number, encoder),
        }
    }
}

/// There are fewer values than names in a series that is the total over the remaining labels.
struct Labels<'a>(&'static [&'static str], &'a [Label<'a>]);

impl EncodeLabelSet for Labels<'_> {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> fmt::Result {
        self.0.iter().zip(self.1).try_for_each(|(name, value)| (*name, *value).encode(encoder.encode_label()))
    }
}

/// The value of a sample. Integers keep all their digits.
pub(super) enum Value {
    Integer(i64),
    Real(f64),
}

macro_rules! integer_values {
    ($($type:ty),*) => {$(
        impl From<$type> for Value {
            fn from(value: $type) -> Value {
                Value::Integer(value as i64)
            }
        }
    )*};
}

integer_values!(bool, u16, u32, i32, u64, i64, usize);

impl From<f64> for Value {
    fn from(value: f64) -> Value {
        Value::Real(value)
    }
}

pub(super) struct Exposition<'a>(DescriptorEncoder<'a>);

impl Exposition<'_> {
    /// Begins the series of one metric. Each metric may begin once.
    pub(super) fn family(&mut self, metric: &'static Metric) -> Result<Family<'_>, fmt::Error> {
        let (name, kind) = match metric.kind {
            // The library appends the suffix.
            Kind::Counter => (metric.name.trim_end_matches("_total"), MetricType::Counter),
            Kind::Gauge => (metric.name, MetricType::Gauge),
            Kind::Untyped => (metric.name, MetricType::Unknown),
            Kind::Histogram => (metric.name, MetricType::Histogram),
        };
        Ok(Family { encoder: self.0.encode_descriptor(name, metric.help.trim(), None, kind)?, metric })
    }

    /// Writes a metric without labels.
    pub(super) fn single(&mut self, metric: &'static Metric, value: impl Into<Value>) -> fmt::Result {
        self.family(metric)?.sample(&[], value)
    }
}

pub(super) struct Family<'a> {
    encoder: MetricEncoder<'a>,
    metric: &'static Metric,
}

impl Family<'_> {
    pub(super) fn sample(&mut self, labels: &[Label<'_>], value: impl Into<Value>) -> fmt::Result {
        self.write(labels, value.into())
    }

    fn write(&mut self, labels: &[Label<'_>], value: Value) -> fmt::Result {
        let labels = Labels(self.metric.labels, labels);
        let mut series = self.encoder.encode_family(&labels)?;
        // In the text format a counter's sample is written like a gauge's; the family has set the name and the type.
        match value {
            Value::Integer(value) => series.encode_gauge(&value),
            Value::Real(value) => series.encode_gauge(&value),
        }
    }

    pub(super) fn histogram(&mut self, labels: &[Label<'_>], histogram: &Histogram) -> fmt::Result {
        let (labels, buckets) = (Labels(self.metric.labels, labels), histogram.exported_buckets());
        let mut series = self.encoder.encode_family(&labels)?;
        series.encode_histogram::<NoLabelSet>(histogram.sum_seconds(), histogram.count(), &buckets, None)
    }

    /// Writes Kafka's six quantiles in milliseconds. `quantile` is the last label, and dashboards match its exact text.
    pub(super) fn quantiles(&mut self, labels: &[Label<'_>], recent: &Histogram) -> fmt::Result {
        let quantiles =
            [("0.50", 0.5), ("0.75", 0.75), ("0.95", 0.95), ("0.98", 0.98), ("0.99", 0.99), ("0.999", 0.999)];
        quantiles.into_iter().try_for_each(|(text, quantile)| {
            self.sample(&[labels, &[Label::Text(text)]].concat(), recent.quantile_ms(quantile))
        })
    }
}
