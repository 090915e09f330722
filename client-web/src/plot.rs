//! The numeric axes and the grid of plots. Places are percents, so that the browser stretches a plot but not its texts.
#![expect(clippy::float_arithmetic, reason = "the values of jobs are floats, and are only drawn")]

use askama::Template;

/// Most labels on an axis.
pub(crate) const TICKS: usize = 6;
/// Percents that stay free at each end of an axis.
const MARGIN: f64 = 5.0;

pub(crate) struct Tick {
    pub(crate) at: f64,
    pub(crate) label: String,
}

/// The rules and labels of both axes.
#[derive(Template)]
#[template(path = "plot-grid.html")]
pub(crate) struct Grid {
    x_ticks: Vec<Tick>,
    y_ticks: Vec<Tick>,
}

/// An axis that holds some numbers.
pub(crate) struct Scale {
    is_log: bool,
    low: f64,
    high: f64,
    are_whole: bool,
}

impl Grid {
    /// `y_ticks` count from the bottom.
    pub(crate) fn new(x_ticks: Vec<Tick>, mut y_ticks: Vec<Tick>) -> Self {
        for tick in &mut y_ticks {
            tick.at = 100.0 - tick.at;
        }
        Self { x_ticks, y_ticks }
    }
}

impl Scale {
    pub(crate) fn new(numbers: impl Iterator<Item = f64>, is_log: bool) -> Self {
        let numbers: Vec<f64> = numbers.filter_map(|number| scaled(number, is_log)).collect();
        let mut low = numbers.iter().copied().reduce(f64::min).unwrap_or_default();
        let mut high = numbers.iter().copied().reduce(f64::max).unwrap_or_default();
        if is_log {
            low = low.floor();
            high = high.ceil();
        }
        Self { is_log, low, high, are_whole: is_log || numbers.iter().all(|number| number.fract() == 0.0) }
    }

    /// `None` if the scale has no place for the number.
    pub(crate) fn place(&self, number: f64) -> Option<f64> {
        scaled(number, self.is_log).map(|number| self.place_scaled(number))
    }

    fn place_scaled(&self, number: f64) -> f64 {
        // The difference of the halves cannot overflow.
        let half = self.high / 2.0 - self.low / 2.0;
        let share = if half > 0.0 { (number / 2.0 - self.low / 2.0) / half } else { 0.5 };
        MARGIN + share * (100.0 - 2.0 * MARGIN)
    }

    pub(crate) fn ticks(&self) -> Vec<Tick> {
        let mut ticks = Vec::new();
        for number in round_numbers(self.low, self.high, if self.are_whole { 1.0 } else { 0.0 }) {
            let label = label(if self.is_log { 10_f64.powf(number) } else { number });
            ticks.push(Tick { at: self.place_scaled(number), label });
        }
        ticks
    }
}

fn scaled(number: f64, is_log: bool) -> Option<f64> {
    Some(if is_log { number.log10() } else { number }).filter(|number| number.is_finite())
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
