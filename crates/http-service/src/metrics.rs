//! Metrics in the text format of Prometheus.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::time::Duration;

use api_types::Operation;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use system::{Histogram, ProcessUsage};

/// Builds the response to `GET /metrics`. All names get the prefix `understudy_`, but for the usual ones of a process.
#[derive(Clone, Debug, Default)]
pub struct MetricsText(String);

impl MetricsText {
    /// Adds a counter. Its name ends in `_total`.
    #[must_use]
    pub fn counter(self, name: &str, help: &str, value: u64) -> Self {
        self.add("counter", name, help, &[(String::new(), value)])
    }

    /// Adds a gauge.
    #[must_use]
    pub fn gauge(self, name: &str, help: &str, value: u64) -> Self {
        self.add("gauge", name, help, &[(String::new(), value)])
    }

    /// Adds a gauge with one value per label set, written as `{label="value"}`.
    #[must_use]
    pub fn gauges(self, name: &str, help: &str, values: &[(String, impl Display)]) -> Self {
        self.add("gauge", name, help, values)
    }

    /// Adds a counter with one value per label set, written as `{label="value"}`.
    #[must_use]
    pub fn counters(self, name: &str, help: &str, values: &[(String, u64)]) -> Self {
        self.add("counter", name, help, values)
    }

    /// Adds a histogram in seconds.
    #[must_use]
    pub fn histogram(self, name: &str, help: &str, durations: &Histogram) -> Self {
        self.histograms(name, help, &[(String::new(), durations)])
    }

    /// Adds a histogram in seconds for each label set, written as `{label="value"}`.
    #[must_use]
    pub fn histograms(self, name: &str, help: &str, values: &[(String, &Histogram)]) -> Self {
        let mut text = self.add("histogram", name, help, &[] as &[(String, u64)]).0;
        for (labels, durations) in values {
            let (buckets, others) = (
                durations.buckets(),
                labels.strip_prefix('{').map_or("}".to_string(), |rest| format!(",{rest}")),
            );
            for (bound, count) in &buckets {
                let bound = bound.map_or("+Inf".to_string(), |bound| bound.as_secs_f64().to_string());
                let _ = writeln!(text, "understudy_{name}_bucket{{le=\"{bound}\"{others} {count}");
            }
            let (sum_s, count) =
                (durations.sum().as_secs_f64(), buckets.last().map_or(0, |(_, count)| *count));
            let _ = writeln!(
                text,
                "understudy_{name}_sum{labels} {sum_s}\nunderstudy_{name}_count{labels} {count}"
            );
        }
        Self(text)
    }

    /// Adds what every process reports.
    fn with_process(self) -> Self {
        let (usage, version) =
            (ProcessUsage::now(), format!("{{version=\"{}\"}}", env!("CARGO_PKG_VERSION")));
        self.gauges("build_info", "1, with the label `version`.", &[(version, 1)])
            .process("process_cpu_seconds_total", "Processor time, without jobs.", usage.cpu.as_secs_f64())
            .process("process_resident_memory_bytes", "Resident memory.", usage.resident_bytes)
            .process("process_open_fds", "Open file descriptors.", usage.open_files)
    }

    fn process(mut self, name: &str, help: &str, value: impl Display) -> Self {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}");
        self
    }

    fn add(mut self, kind: &str, name: &str, help: &str, values: &[(String, impl Display)]) -> Self {
        let _ = writeln!(self.0, "# HELP understudy_{name} {help}\n# TYPE understudy_{name} {kind}");
        for (labels, value) in values {
            let _ = writeln!(self.0, "understudy_{name}{labels} {value}");
        }
        self
    }
}

impl IntoResponse for MetricsText {
    fn into_response(self) -> Response {
        ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], self.with_process().0)
            .into_response()
    }
}

/// Durations of requests by operation and status. A handler names its operation in the extensions of its response.
#[derive(Debug, Default)]
pub struct RequestMetrics(Mutex<BTreeMap<(Option<Operation>, u16), Histogram>>);

impl RequestMetrics {
    pub(crate) fn count(&self, operation: Option<Operation>, status: StatusCode, duration: Duration) {
        self.0.lock().entry((operation, status.as_u16())).or_insert_with(Histogram::short).observe(duration);
    }

    /// Adds these numbers to an answer.
    #[must_use]
    pub fn add_to(&self, metrics: MetricsText) -> MetricsText {
        let (all, mut durations) = (self.0.lock(), Vec::new());
        for ((operation, status), histogram) in all.iter() {
            let operation = operation.map_or("other".to_string(), |operation| format!("{operation:?}"));
            durations.push((format!("{{operation=\"{operation}\",status=\"{status}\"}}"), histogram));
        }
        let counts: Vec<_> =
            durations.iter().map(|(labels, histogram)| (labels.clone(), histogram.count())).collect();
        metrics
            .counters(
                "http_requests_total",
                "Answers by `status` and `operation`: the `operationId` in `/openapi.json`, or `other` for \
             pages and refused access.",
                &counts,
            )
            .histograms(
                "http_request_duration_seconds",
                "Time until an answer begins, including a `wait`, by `status` and `operation`.",
                &durations,
            )
    }
}
