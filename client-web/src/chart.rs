//! Charts over time. A series is one SVG path, which the browser stretches; all text is HTML.

use std::fmt::Write as _;

use askama::Template;
use text::text_of_time;

/// Width of a step, and height of a chart, in the units of its paths.
const STEP: u64 = 4;
const HEIGHT: u64 = 640;
/// The lowest bar, so that one failure among thousands of successes is seen.
const LEAST_BAR: u64 = 20;
/// Height of the small charts in rows and cards.
const SMALL_HEIGHT: u64 = 20;
/// Times below a chart, without "now".
const TICKS: u64 = 3;
const DAY_MS: u64 = 86_400_000;

/// The steps of a chart.
#[derive(Clone, Debug, Default)]
pub(crate) struct TimeAxis {
    pub(crate) from_ms: u64,
    pub(crate) step_ms: u64,
    pub(crate) steps: u64,
    /// So many of the first steps have no values. Those that a chart gets belong to the others.
    pub(crate) unknown: u64,
    /// Moments that get a dashed line, and what happened then.
    pub(crate) events: Vec<(u64, String)>,
}

/// A chart. `chart.js` shows the text of the step that is pointed at, or chosen with the arrow keys.
#[derive(Template)]
#[template(path = "chart.html")]
pub(crate) struct Chart {
    axis: TimeAxis,
    /// What the chart shows, for those who do not see it.
    pub(crate) label: String,
    /// The value at the top.
    pub(crate) peak: String,
    /// The value at the bottom, if bars hang below the line.
    lowest: Option<u64>,
    /// For each known step its values in words, without `|`.
    pub(crate) texts: Vec<String>,
    /// Class and data of each path.
    paths: Vec<(&'static str, String)>,
}

impl Chart {
    /// Bars of good results that stand on a line, and of bad ones that hang below it, at the same scale.
    pub(crate) fn bars(axis: &TimeAxis, good: &[u64], bad: &[u64]) -> Self {
        let (most_good, most_bad) = (highest(good).max(1), highest(bad));
        let height = |count| scaled(count, most_good + most_bad, HEIGHT);
        let line = (HEIGHT - height(most_bad)).clamp(LEAST_BAR, HEIGHT - most_bad.min(1) * LEAST_BAR);
        let path = |counts: &[u64], sign: &str| {
            let bars = (axis.unknown..).zip(counts).filter(|(_, count)| **count > 0);
            bars.fold(String::new(), |mut path, (at, count)| {
                let _ =
                    write!(path, "M{} {line}v{sign}{}h3V{line}z", at * STEP, height(*count).max(LEAST_BAR));
                path
            })
        };
        let rule = format!("M0 {line}h{}", axis.steps * STEP);
        let paths = vec![("rule", rule), ("s-good", path(good, "-")), ("s-bad", path(bad, ""))];
        Self { lowest: Some(most_bad).filter(|most| *most > 0), ..Self::of(axis, paths) }
    }

    /// A line over an area, from 0 to `top`. It has a gap where a step has no value.
    pub(crate) fn line(axis: &TimeAxis, values: &[Option<u64>], top: u64) -> Self {
        let (line, area) = outline(axis.unknown, values, top, HEIGHT);
        let rules = format!("M0 0h{0}M0 {HEIGHT}h{0}", axis.steps * STEP);
        Self::of(axis, vec![("rule", rules), ("area", area), ("line", line)])
    }

    fn of(axis: &TimeAxis, paths: Vec<(&'static str, String)>) -> Self {
        Self {
            axis: axis.clone(),
            label: String::new(),
            peak: String::new(),
            lowest: None,
            texts: Vec::new(),
            paths,
        }
    }

    /// Adds the words.
    pub(crate) fn told(self, label: String, peak: String, texts: impl Iterator<Item = String>) -> Self {
        Self { label, peak, texts: texts.collect(), ..self }
    }

    fn range_ms(&self) -> u64 {
        self.axis.steps * self.axis.step_ms
    }

    fn has_days(&self) -> bool {
        self.range_ms() > 2 * DAY_MS
    }

    /// The times below the chart: exact, and as they are shown without a script.
    fn ticks(&self) -> Vec<(String, String)> {
        let tick = |at: u64| {
            let exact = text_of_time(self.axis.from_ms + self.range_ms() * at / TICKS);
            let shown = exact.get(if self.has_days() { 5..10 } else { 11..16 }).unwrap_or_default();
            let zone = if at == 0 { " UTC" } else { "" };
            (exact.clone(), format!("{shown}{zone}"))
        };
        (0..TICKS).map(tick).collect()
    }

    /// The place, time and text of each event.
    fn events(&self) -> Vec<(u64, u64, &str)> {
        let x = |at_ms: u64| {
            scaled(at_ms.saturating_sub(self.axis.from_ms), self.range_ms(), self.axis.steps * STEP)
        };
        self.axis.events.iter().map(|(at_ms, text)| (x(*at_ms), *at_ms, text.as_str())).collect()
    }
}

pub(crate) fn highest<'a>(values: impl IntoIterator<Item = &'a u64>) -> u64 {
    values.into_iter().copied().max().unwrap_or(0)
}

/// The lowest of 1, 2, 5, 10, 20 … that is at least `value`.
pub(crate) fn round_top(value: u64) -> u64 {
    let tops = (0..19).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
    tops.into_iter().find(|top| *top >= value).unwrap_or(value)
}

/// `value` on a scale on which `top` is `length`, rounded and not beyond that.
fn scaled(value: u64, top: u64, length: u64) -> u64 {
    (value.min(top).saturating_mul(length).saturating_add(top / 2)) / top.max(1)
}

/// The paths of a line and of the area below it. Each value is level for its whole step.
fn outline(first: u64, values: &[Option<u64>], top: u64, height: u64) -> (String, String) {
    let (mut line, mut area, mut x) = (String::new(), String::new(), first * STEP);
    for run in values.chunk_by(|one, next| one.is_some() == next.is_some()) {
        let levels: Vec<u64> =
            run.iter().flatten().map(|value| height - scaled(*value, top, height)).collect();
        if let Some(y) = levels.first() {
            let mut path = String::new();
            for level in levels.chunk_by(|one, next| one == next) {
                let _ = write!(path, "V{}h{}", level[0], level.len() as u64 * STEP);
            }
            let _ = write!(line, "M{x} {y}{path}");
            let _ = write!(area, "M{x} {height}{path}V{height}z");
        }
        x += run.len() as u64 * STEP;
    }
    (line, area)
}

/// The path of bars in a row of a table: 4 wide each, and up to 20 high.
pub(crate) fn small_bars(counts: &[u64]) -> String {
    let (top, mut path) = (highest(counts), String::new());
    for (at, count) in (0..).zip(counts).filter(|(_, count)| **count > 0) {
        let height = scaled(*count, top, SMALL_HEIGHT).max(2);
        let _ = write!(path, "M{} {SMALL_HEIGHT}v-{height}h3v{height}z", at * STEP);
    }
    path
}

/// The paths of a line and its area in a card, 20 high. The values are the last ones of `steps`, which are 4 wide each.
pub(crate) fn small_line(values: &[Option<u64>], top: u64, steps: u64) -> (String, String) {
    outline(steps.saturating_sub(values.len() as u64), values, top, SMALL_HEIGHT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn axis(steps: u64, unknown: u64) -> TimeAxis {
        TimeAxis { from_ms: 0, step_ms: 60_000, steps, unknown, events: vec![(90_000, "ash".into())] }
    }

    #[test]
    fn bars_share_a_scale_and_the_smallest_is_seen() {
        let chart = Chart::bars(&axis(3, 1), &[30, 15], &[0, 10]);
        assert_eq!(chart.paths[1].1, "M4 480v-480h3V480zM8 480v-240h3V480z");
        assert_eq!(chart.paths[2].1, "M8 480v160h3V480z");
        assert_eq!(chart.events(), [(6, 90_000, "ash")]);
        assert_eq!(Chart::bars(&axis(1, 0), &[1_000_000], &[1]).paths[2].1, "M0 620v20h3V620z");
        assert_eq!(Chart::bars(&axis(1, 0), &[0], &[0]).paths[1].1, "");
    }

    #[test]
    fn a_line_has_gaps_and_stays_below_its_top() {
        let (line, area) = outline(1, &[Some(5), Some(5), None, Some(99), Some(0)], 10, 20);
        assert_eq!(line, "M4 10V10h8M16 0V0h4V20h4");
        assert_eq!(area, "M4 20V10h8V20zM16 20V0h4V20h4V20z");
        assert_eq!([0, 1, 3, 484, 501].map(round_top), [1, 1, 5, 500, 1_000]);
    }
}
