//! Makes the table of all combinations of axes such as `rate=0.1,0.01` and `seed=1..3`. The last axis varies fastest.

use api_types::chunk::LIST_ITEMS;
use api_types::csv::{self, Row};
use protocol::WarningCode;
use protocol::limits::{BATCH_JOBS, LABELS};
use text::safe;

use crate::{Message, Table, Warning};

/// The most memory that the cells of a grid may take.
const GRID_BYTES: usize = 64 << 20;
/// What a cell takes beside its text.
const CELL_BYTES: usize = 24;
/// The longest end of a range. The difference of two such numbers fits into an `i128`.
const NUMBER_BYTES: usize = 30;
/// The most that a warning shows of an axis.
const SHOWN_BYTES: usize = 200;

/// What stands between two commas. Ranges are expanded only when the size of the whole grid is known.
enum Entry {
    Text(String),
    /// Zeros fill each number up to `width`.
    Range {
        first: i128,
        last: i128,
        width: usize,
    },
}

struct Axis {
    name: String,
    entries: Vec<Entry>,
}

pub(super) fn table(
    texts: &[impl AsRef<str>],
    has_chunks: bool,
    warnings: &mut Vec<Warning>,
) -> Result<Table, Message> {
    // Each becomes a label, and one more label has their order.
    if texts.is_empty() || texts.len() >= LABELS {
        return Err(format!("needs 1 to {} parameters, such as seed=1..3", LABELS - 1).into());
    }
    let mut axes: Vec<Axis> = Vec::new();
    for text in texts {
        let axis = Axis::parse(text.as_ref(), warnings).map_err(|cause| safe(&cause))?;
        if axes.iter().any(|other| other.name == axis.name) {
            return Err(format!(
                "has the name {} twice: list its values once, with commas",
                safe(&axis.name)
            )
            .into());
        }
        axes.push(axis);
    }
    let count = combinations(&axes, has_chunks)?;
    let mut rows: Vec<Row> =
        (1..=count).map(|line| Row { line, cells: Vec::with_capacity(axes.len()) }).collect();
    // The number of rows in sequence that have the same value.
    let mut repeats = count;
    for axis in &axes {
        let values = axis.values();
        repeats /= values.len();
        for (index, row) in rows.iter_mut().enumerate() {
            row.cells.push(values[index / repeats % values.len()].clone());
        }
    }
    Ok(Table { names: axes.into_iter().map(|axis| axis.name).collect(), rows, is_grid: true })
}

/// The number of rows, unless they are too many or too large.
fn combinations(axes: &[Axis], has_chunks: bool) -> Result<usize, Message> {
    let count = axes.iter().map(Axis::count).fold(1, usize::saturating_mul);
    let most = if has_chunks { LIST_ITEMS } else { BATCH_JOBS };
    if count > most {
        let many = if count == usize::MAX { "too many".to_string() } else { text::count(count as u64) };
        let message = Message::new(format!(
            "has {many} combinations, the limit is {}: use fewer values",
            text::count(most as u64)
        ));
        return Err(message.ending("", if count <= LIST_ITEMS { ", or add --chunk auto" } else { "" }));
    }
    let mut bytes: usize = 0;
    for axis in axes {
        let once: usize = axis.entries.iter().map(Entry::bytes).sum();
        bytes = bytes.saturating_add(once.saturating_mul(count / axis.count()));
    }
    if bytes > GRID_BYTES {
        return Err(format!(
            "its combinations take more than {GRID_BYTES} bytes: use fewer or shorter values"
        )
        .into());
    }
    Ok(count)
}

impl Axis {
    fn parse(text: &str, warnings: &mut Vec<Warning>) -> Result<Self, String> {
        let (name, mut rest) = text.split_once('=').unwrap_or_default();
        // As in the first row of a table.
        let name = name.split_whitespace().collect::<Vec<_>>().join(" ");
        if name.is_empty() || text.contains('\0') {
            return Err(format!(
                "{} is not NAME=VALUES, such as rate=0.1,0.01 or seed=1..3",
                text::quoted(text)
            ));
        }
        let mut entries = Vec::new();
        let mut unexpanded = None;
        let mut typed = Vec::new();
        loop {
            let (cell, behind) = csv::first_cell(rest, ',').ok_or_else(|| {
                format!("{name}: quotes must enclose a whole value; inside them, write a quote as \"\"")
            })?;
            typed.push(&rest[..rest.len() - behind.len()]);
            if is_quoted(rest) {
                entries.push(Entry::Text(cell));
            } else if cell.is_empty() {
                return Err(format!("{name}: a value is missing; write an empty one as \"\""));
            } else if let Some(range) = Entry::range(&cell).map_err(|why| format!("{name}: {cell} {why}"))? {
                entries.push(range);
            } else {
                if cell.contains("..") && cell.split("..").all(csv::is_number) {
                    unexpanded.get_or_insert_with(|| cell.clone());
                }
                entries.push(Entry::Text(cell));
            }
            if behind.trim().is_empty() {
                break;
            }
            rest = behind
                .strip_prefix(',')
                .ok_or_else(|| format!("{name}: separate the values by commas, not by line ends"))?;
        }
        if let Some(cell) = unexpanded {
            let text = format!(
                "{}: {cell} is passed as one value; a range has two whole numbers, such as 1..3",
                safe(&name)
            );
            warnings.push(Message::new(text).of_flag("--grid").warning(WarningCode::TableCell));
        }
        warnings.extend(unmatched_bracket(&name, &typed));
        Ok(Self { name, entries })
    }

    fn count(&self) -> usize {
        self.entries.iter().map(Entry::count).fold(0, usize::saturating_add)
    }

    fn values(&self) -> Vec<String> {
        let mut values = Vec::new();
        for entry in &self.entries {
            match *entry {
                Entry::Text(ref text) => values.push(text.clone()),
                Entry::Range { first, last, width } => {
                    values.extend((first..=last).map(|number| format!("{number:0width$}")))
                }
            }
        }
        values
    }
}

impl Entry {
    /// Reads `FIRST..LAST` as bash reads it in braces. `None` for other text.
    fn range(text: &str) -> Result<Option<Self>, &'static str> {
        let (first, last) = text.split_once("..").unwrap_or_default();
        if !is_integer(first) || !is_integer(last) {
            return Ok(None);
        }
        let longest = first.len().max(last.len());
        let width = if has_leading_zero(first) || has_leading_zero(last) { longest } else { 0 };
        match (first.parse::<i128>(), last.parse::<i128>()) {
            (Ok(first), Ok(last)) if first > last => Err("counts down; write the smaller number first"),
            (Ok(first), Ok(last)) if longest <= NUMBER_BYTES => Ok(Some(Self::Range { first, last, width })),
            _ => Err("has too many digits for a range"),
        }
    }

    fn count(&self) -> usize {
        match self {
            Self::Text(_) => 1,
            Self::Range { first, last, .. } => usize::try_from(last - first + 1).unwrap_or(usize::MAX),
        }
    }

    /// The most that its values take as cells.
    fn bytes(&self) -> usize {
        let longest = match self {
            Self::Text(text) => text.len(),
            Self::Range { first, last, width } => {
                first.to_string().len().max(last.to_string().len()).max(*width)
            }
        };
        self.count() * (CELL_BYTES + longest)
    }
}

fn is_quoted(typed: &str) -> bool {
    typed.trim_start().starts_with('"')
}

/// The brackets and single quotes that a value opens, less those that it closes. Those in double quotes are meant as they are.
fn open_brackets(typed: &str, is_in_list: bool) -> isize {
    if is_quoted(typed) {
        return 0;
    }
    let brackets =
        typed.matches(['[', '(', '{']).count() as isize - typed.matches([']', ')', '}']).count() as isize;
    let has_odd_quotes = typed.matches('\'').count() % 2 == 1;
    match typed.trim() {
        value if has_odd_quotes && is_in_list && value.ends_with('\'') => brackets - 1,
        value if has_odd_quotes && value.starts_with('\'') => brackets + 1,
        _ => brackets,
    }
}

/// The warning about a list such as `[2,4]`, which its comma has cut apart. `typed` has what stands between the commas.
fn unmatched_bracket(name: &str, typed: &[&str]) -> Option<Warning> {
    let first = typed.iter().find(|value| open_brackets(value, false) != 0)?.trim();
    let kind = if first.starts_with('\'') { "quote" } else { "bracket" };
    let values = quoted_values(typed);
    // `[0.1,0.01]` and `range(0,5)` mostly stand for several jobs.
    let advice = match values.len() {
        1 => format!("for several jobs, write them as in {name}=0,2,4 or {name}=1..5; for a single value"),
        _ => "to keep a list together".to_string(),
    };
    let mut axis = format!("{name}={}", values[0]);
    for value in &values[1..] {
        if axis.len() + value.len() > SHOWN_BYTES {
            axis.push_str(",…");
            break;
        }
        axis = format!("{axis},{value}");
    }
    let axis = text::truncated(&axis, 2 * SHOWN_BYTES);
    let message = Message::new(safe(&format!(
        "{name}: the value {} has an unmatched {kind}, because every comma starts a new value; {advice}, write ",
        text::truncated(first, SHOWN_BYTES)
    )));
    let message = message.ending(&safe(axis), &safe(&text::quoted(axis)));
    Some(message.of_flag("--grid").warning(WarningCode::TableCell))
}

/// The values with each list in double quotes.
fn quoted_values(typed: &[&str]) -> Vec<String> {
    let mut values = Vec::new();
    let mut start = 0;
    let mut open = 0;
    for (index, value) in typed.iter().enumerate() {
        open += open_brackets(value, open > 0);
        if open > 0 && index + 1 < typed.len() {
            continue;
        }
        let joined = typed[start..=index].join(",");
        if start == index && open == 0 {
            values.push(joined);
        } else {
            values.push(format!("\"{}\"", joined.trim().replace('"', "\"\"")));
        }
        start = index + 1;
        open = 0;
    }
    values
}

fn is_integer(text: &str) -> bool {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
}

fn has_leading_zero(integer: &str) -> bool {
    let digits = integer.trim_start_matches('-');
    digits.len() > 1 && digits.starts_with('0')
}

#[cfg(test)]
mod tests;
