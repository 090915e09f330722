//! The scatter plot of a batch. Places are percents, so that the browser stretches it but not its texts.
#![expect(clippy::float_arithmetic, reason = "the values of jobs are floats, and are only drawn")]

use std::collections::BTreeSet;

use api_types::{TablePlot, number_of};

use super::results::{ResultRow, heading};
use crate::text;

/// Most labels on an axis, and the characters that those of texts have together.
const TICKS: usize = 6;
const TICK_CHARS: usize = 40;
/// Percents that stay free at each end of an axis.
const MARGIN: f64 = 5.0;

pub(super) struct Plot {
    pub(super) data: TablePlot,
    pub(super) x_ticks: Vec<Tick>,
    pub(super) y_ticks: Vec<Tick>,
    /// The rows of this page.
    pub(super) links: Vec<Link>,
    /// The other points as one path, which weighs a tenth of their links.
    pub(super) others: String,
    pub(super) caption: String,
}

pub(super) struct Tick {
    pub(super) at: f64,
    pub(super) label: String,
}

pub(super) struct Link {
    pub(super) x: f64,
    pub(super) y: f64,
    pub(super) path: String,
    pub(super) title: String,
}

struct Axis {
    /// Of each point. `None` if the scale has no place for it.
    places: Vec<Option<f64>>,
    ticks: Vec<Tick>,
}

impl Plot {
    /// `rows` are those of the table after the first `skip`.
    pub(super) fn new(data: TablePlot, is_log: bool, rows: &[ResultRow], skip: u32) -> Self {
        let x_axis = Axis::new(&data.points.iter().map(|point| &*point.x).collect::<Vec<_>>(), is_log);
        let y_axis = Axis::new(&data.points.iter().map(|point| &*point.y).collect::<Vec<_>>(), false);
        let mut links = Vec::new();
        let mut others = Vec::new();
        for (at, point) in data.points.iter().enumerate() {
            let (Some(x), Some(y)) = (x_axis.places[at], y_axis.places[at]) else { continue };
            let y = 100.0 - y;
            match point.row.checked_sub(skip).and_then(|place| rows.get(place as usize)) {
                Some(row) => {
                    let title = format!("{}: {}", row.name, text::excerpt(&point.y));
                    links.push(Link { x, y, path: row.job.path.clone(), title });
                }
                None => others.push(format!("M{x:.1} {y:.1}h0")),
            }
        }
        let points = data.points.len() as u64;
        let mut caption = vec![format!("{} against {}", heading(&data.y), heading(&data.x))];
        if u64::from(data.total) > points {
            caption.push(format!(
                "the first {} of {} rows",
                text::count(points),
                text::count(u64::from(data.total))
            ));
        }
        let left_out = points - (links.len() + others.len()) as u64;
        if left_out > 0 {
            caption.push(format!("without {} that this scale cannot show", text::counted(left_out, "point")));
        }
        let y_ticks = y_axis.ticks.into_iter().map(|tick| Tick { at: 100.0 - tick.at, ..tick }).collect();
        Self {
            data,
            x_ticks: x_axis.ticks,
            y_ticks,
            links,
            others: others.concat(),
            caption: caption.join(", "),
        }
    }
}

impl Axis {
    fn new(texts: &[&str], is_log: bool) -> Self {
        if texts.iter().any(|text| text.trim().parse::<f64>().is_err()) {
            return Self::of_texts(texts);
        }
        let scaled = |number: f64| if is_log { number.log10() } else { number };
        let finite = |text: &&str| number_of(text).map(scaled).filter(|number| number.is_finite());
        let numbers: Vec<Option<f64>> = texts.iter().map(finite).collect();
        let mut low = numbers.iter().flatten().copied().reduce(f64::min).unwrap_or_default();
        let mut high = numbers.iter().flatten().copied().reduce(f64::max).unwrap_or_default();
        if is_log {
            low = low.floor();
            high = high.ceil();
        }
        // The difference of the halves cannot overflow.
        let half = high / 2.0 - low / 2.0;
        let place = |number: f64| {
            let share = if half > 0.0 { (number / 2.0 - low / 2.0) / half } else { 0.5 };
            MARGIN + share * (100.0 - 2.0 * MARGIN)
        };
        let are_whole = is_log || numbers.iter().flatten().all(|number| number.fract() == 0.0);
        let mut ticks = Vec::new();
        for number in round_numbers(low, high, if are_whole { 1.0 } else { 0.0 }) {
            ticks.push(Tick {
                at: place(number),
                label: label(if is_log { 10_f64.powf(number) } else { number }),
            });
        }
        Self { places: numbers.into_iter().map(|number| number.map(place)).collect(), ticks }
    }

    /// Each text gets an equal share, in the order of the alphabet.
    fn of_texts(texts: &[&str]) -> Self {
        let distinct = Vec::from_iter(texts.iter().copied().collect::<BTreeSet<_>>());
        let place = |at: usize| (at as f64 + 0.5) * 100.0 / distinct.len() as f64;
        let chars = TICK_CHARS / distinct.len().min(TICKS);
        let mut ticks = Vec::new();
        for (at, name) in distinct.iter().enumerate().step_by(distinct.len().div_ceil(TICKS)) {
            ticks.push(Tick { at: place(at), label: text::cut(&text::excerpt(name), chars) });
        }
        Self {
            places: texts.iter().map(|text| distinct.binary_search(text).ok().map(place)).collect(),
            ticks,
        }
    }
}

/// The multiples of 1, 2 or 5 times a power of ten from `low` to `high`.
fn round_numbers(low: f64, high: f64, least_step: f64) -> Vec<f64> {
    let least_step = ((high - low) / (TICKS - 1) as f64).max(least_step);
    if !least_step.is_normal() {
        return vec![low];
    }
    let power = 10_f64.powf(least_step.log10().floor());
    let factor = [1.0, 2.0, 5.0].into_iter().find(|factor| factor * power >= least_step).unwrap_or(10.0);
    let step = factor * power;
    // A multiple that rounding has moved just past an end still counts.
    let slack = step / 100.0;
    let first = ((low - slack) / step).ceil();
    (0..TICKS).map(|at| (first + at as f64) * step).filter(|number| *number <= high + slack).collect()
}

/// A number without the errors of rounding in its last digits.
fn label(number: f64) -> String {
    let number: f64 = format!("{number:.11e}").parse().unwrap_or(number);
    let plain = number.to_string();
    let scientific = format!("{number:e}");
    if plain.len() > scientific.len() + 2 { scientific } else { plain }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_places_numbers_by_size_and_texts_side_by_side() {
        for (texts, is_log, places, ticks) in [
            ("1 3 2", false, "5 95 50", "1@5 2@50 3@95"),
            ("0.1 0.7 NaN", false, "5 95 -", "0.2@20 0.4@50 0.6@80"),
            ("1e-5 0.001 0.0001 0", true, "5 95 50 -", "1e-5@5 0.0001@50 0.001@95"),
            ("0.5 0.5", false, "50 50", "0.5@50"),
            ("-1e308 1e308", false, "5 95", "-1e308@5"),
            ("sgd adam sgd", true, "75 25 75", "adam@25 sgd@75"),
        ] {
            let axis = Axis::new(&texts.split(' ').collect::<Vec<_>>(), is_log);
            let placed: Vec<_> =
                axis.places.iter().map(|at| at.map_or("-".into(), |at| format!("{at:.0}"))).collect();
            let labels: Vec<_> =
                axis.ticks.iter().map(|tick| format!("{}@{:.0}", tick.label, tick.at)).collect();
            assert_eq!((placed.join(" "), labels.join(" ")), (places.into(), ticks.into()), "{texts}");
        }
    }
}
