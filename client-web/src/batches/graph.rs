//! The graph of a pipeline or a small batch: each step stands to the right of those that it waits for.

use std::fmt::Write as _;

use api_types::{BatchStep, PipelineStep};

use crate::job::Relative;
use crate::text;

/// Size of a box, and the distance from one to the next.
pub(super) const BOX_WIDTH: usize = 190;
pub(super) const BOX_HEIGHT: usize = 48;
const COLUMN: usize = 250;
const ROW: usize = 70;
/// Room around the boxes.
const MARGIN: usize = 4;
/// Characters of a name that fit into a box.
const NAME_CHARS: usize = 18;

pub(super) struct Graph {
    pub(super) width: usize,
    pub(super) height: usize,
    pub(super) boxes: Vec<StepBox>,
    /// All arrows, as the data of one path.
    pub(super) arrows: String,
}

pub(super) struct StepBox {
    pub(super) x: usize,
    pub(super) y: usize,
    pub(super) job: Relative,
    pub(super) short_name: String,
    /// State and time, or counts.
    pub(super) note: String,
    /// What it waits for, in words.
    pub(super) after: String,
}

impl Graph {
    /// `steps` are all jobs of the batch.
    pub(super) fn of_jobs(steps: &[BatchStep], final_id: Option<&String>, now_ms: u64) -> Self {
        let parents_of = |(at, step): (usize, &BatchStep)| {
            let is_parent = |other: &usize| match Some(&step.job.id) == final_id {
                true => *other != at,
                false => step.after.contains(&steps[*other].position),
            };
            (0..steps.len()).filter(is_parent).collect()
        };
        let of_job = |step: &BatchStep| {
            let (job, took) = (Relative::new(&step.job), super::took(&step.job, now_ms));
            let note = if took.is_empty() { job.word().into() } else { format!("{}, {took}", job.word()) };
            (job, note)
        };
        Self::new(
            &steps.iter().map(of_job).collect::<Vec<_>>(),
            &steps.iter().enumerate().map(parents_of).collect::<Vec<_>>(),
        )
    }

    /// A box for each step, which leads to the results of its jobs.
    pub(super) fn of_pipeline(steps: &[PipelineStep]) -> Self {
        let steps = &steps[..steps.len().min(u128::BITS as usize)];
        let parents_of = |step: &PipelineStep| -> Vec<usize> {
            (0..steps.len()).filter(|at| step.after.contains(&steps[*at].name)).collect()
        };
        let of_step = |step: &PipelineStep| {
            let has_failed = |at: usize| matches!(steps[at].state.as_str(), "failed" | "cancelled");
            let link = Relative {
                path: format!("?step={}#results", crate::schedules::encoded(&step.name)),
                name: text::excerpt(&step.name),
                state: step.state.clone(),
                has_not_started: step.state == "failed" && parents_of(step).into_iter().any(has_failed),
                condition: "",
            };
            let note = counts(step).filter(|_| !link.has_not_started).unwrap_or_else(|| link.word().into());
            (link, note)
        };
        Self::new(
            &steps.iter().map(of_step).collect::<Vec<_>>(),
            &steps.iter().map(parents_of).collect::<Vec<_>>(),
        )
    }

    /// At most 128 steps, each with its note.
    fn new(steps: &[(Relative, String)], parents: &[Vec<usize>]) -> Self {
        let parents = direct(parents);
        let places = places(&parents);
        let mut arrows = String::new();
        for (child, parents) in parents.iter().enumerate() {
            parents.iter().for_each(|parent| arrow(&mut arrows, places[*parent], places[child]));
        }
        let short_name = |at: usize| text::cut(&steps[at].0.name, NAME_CHARS);
        let step_box = |(at, (job, note)): (usize, (Relative, String))| {
            let (x, y) = corner(places[at]);
            let after = match parents[at].as_slice() {
                [] => String::new(),
                many @ [_, _, _, _, ..] => format!(", after {} others", many.len()),
                few => format!(
                    ", after {}",
                    few.iter().map(|at| short_name(*at)).collect::<Vec<_>>().join(" and ")
                ),
            };
            StepBox { x, y, short_name: short_name(at), note, after, job }
        };
        let boxes: Vec<StepBox> = steps.iter().cloned().enumerate().map(step_box).collect();
        let (right, bottom) = boxes.iter().fold((0, 0), |(x, y), one| (one.x.max(x), one.y.max(y)));
        Self { width: right + BOX_WIDTH + MARGIN, height: bottom + ROW, boxes, arrows }
    }
}

/// How many jobs of a step have succeeded, and the most notable other count. `None` if its state says it all.
fn counts(step: &PipelineStep) -> Option<String> {
    if step.total <= 1 {
        return (step.cached > 0).then(|| "cached".into());
    }
    let jobs = |state: &str| step.counts.get(state).copied().unwrap_or_default();
    let others = ["failed", "running", "cancelled"].map(|state| (state, jobs(state)));
    let other = others.into_iter().chain([("cached", step.cached)]).find(|(_, jobs)| *jobs > 0);
    let rest = other.map_or(" succeeded".into(), |(word, jobs)| format!(", {jobs} {word}"));
    Some(format!("{}/{}{rest}", jobs("succeeded"), step.total))
}

/// Leaves out each parent that a step also waits for through another one.
fn direct(parents: &[Vec<usize>]) -> Vec<Vec<usize>> {
    let mut ancestors = vec![0_u128; parents.len()];
    for _ in parents {
        for (step, own) in parents.iter().enumerate() {
            ancestors[step] = own.iter().fold(0, |all, parent| all | ancestors[*parent] | (1 << parent));
        }
    }
    let needed = |own: &Vec<usize>| {
        let further = own.iter().fold(0, |all, parent| all | ancestors[*parent]);
        own.iter().copied().filter(|parent| further & (1 << parent) == 0).collect()
    };
    parents.iter().map(needed).collect()
}

/// Column and row of each step. A step stands about as high as its parents, where there is room.
fn places(parents: &[Vec<usize>]) -> Vec<(usize, usize)> {
    let mut places = vec![(0, 0); parents.len()];
    for _ in parents {
        for (step, own) in parents.iter().enumerate() {
            places[step].0 = own.iter().map(|parent| places[*parent].0 + 1).max().unwrap_or(0);
        }
    }
    let steps_of = |places: &[(usize, usize)], column| -> Vec<usize> {
        (0..places.len()).filter(|step| places[*step].0 == column).collect()
    };
    let rows = (0..parents.len()).map(|column| steps_of(&places, column).len()).max().unwrap_or(0);
    for column in 0..parents.len() {
        let steps = steps_of(&places, column);
        let wish = |step: usize| {
            let sum: usize = parents[step].iter().map(|parent| places[*parent].1).sum();
            sum.checked_div(parents[step].len()).unwrap_or((rows - steps.len()) / 2)
        };
        let mut wishes: Vec<(usize, usize)> = steps.iter().map(|step| (wish(*step), *step)).collect();
        wishes.sort_unstable();
        let mut free = 0;
        for (before, (row, step)) in wishes.into_iter().enumerate() {
            places[step].1 = row.min(rows - (steps.len() - before)).max(free);
            free = places[step].1 + 1;
        }
    }
    places
}

fn corner((column, row): (usize, usize)) -> (usize, usize) {
    (MARGIN + column * COLUMN, MARGIN + row * ROW)
}

/// Draws an arrow. One that passes columns runs between two rows, where no box is.
fn arrow(path: &mut String, from: (usize, usize), to: (usize, usize)) {
    let ((left, top), (end_x, end_top)) = (corner(from), corner(to));
    let (mut x, mut y, end_y) = (left + BOX_WIDTH, top + BOX_HEIGHT / 2, end_top + BOX_HEIGHT / 2);
    let gap = COLUMN - BOX_WIDTH;
    let curve = |path: &mut String, (x, y): (usize, usize), to_y: usize| {
        let _ = write!(path, "C{middle} {y} {middle} {to_y} {} {to_y}", x + gap - 8, middle = x + gap / 2);
    };
    let _ = write!(path, "M{x} {y}");
    if to.0 > from.0 + 1 {
        let lane_y = if to.1 < from.1 { y - ROW / 2 } else { y + ROW / 2 };
        curve(path, (x, y), lane_y);
        (x, y) = (end_x - gap, lane_y);
        let _ = write!(path, "H{x}");
    }
    curve(path, (x, y), end_y);
    path.push_str("h7m-4-4l4 4-4 4");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_stand_right_of_their_parents_and_never_on_each_other() {
        let parents = direct(&[vec![3], vec![3], vec![0, 1, 3], vec![], vec![3], vec![0, 1, 2, 3, 4]]);
        assert_eq!(parents, [vec![3], vec![3], vec![0, 1], vec![], vec![3], vec![2, 4]]);
        assert_eq!(places(&parents), [(1, 0), (1, 1), (2, 0), (0, 1), (1, 2), (3, 1)]);
    }
}
