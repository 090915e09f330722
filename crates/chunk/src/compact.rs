//! Format 2 of a [`Plan`], for lists that are too long for format 1. It has each line of the list once.
//!
//! ```text
//!   #!understudy chunk-runner
//!   2 items from 7 to 9
//!   format 2                                                  no JSON, so that 0.5.0 does not read a plan without items
//!   {"plan":{…},"shapes":[{"number":0,"args":["␀t1.␀.gz"]}]}
//!   0 ⇥ 7 ⇥ a.txt                                             a row for each item: its shape, and its cells
//!   0 ⇥ 9 ⇥ b.txt
//! ```
//!
//! A *shape* is an [`Item`] whose texts have [holes](hole) for the cells of a row. The first cell is the number of the item.

use protocol::item::{self, PathPart};
use serde::{Deserialize, Serialize};

use crate::{FIRST_LINE, Item, MAX_ITEMS, Plan};

/// The level from which all nodes read this format.
pub const LEVEL: u16 = 5;
/// What the items of a plan may [weigh](Weight) together, without their scripts.
pub const FIELDS_WEIGHT: usize = 64 << 20;
/// What the script of one item may weigh. It is filled only when it is asked for.
pub const SCRIPT_WEIGHT: usize = 16 << 20;

pub(crate) const FORMAT_LINE: &str = "format 2\n";
/// Stands on both sides of a hole. No argument of a program can have it, so the texts of a shape need no escapes.
const MARK: char = '\0';
/// What a cell cannot have in a row. The escape character comes first.
const ESCAPES: [(&str, &str); 3] = [("%", "%25"), ("\t", "%09"), ("\n", "%0A")];
/// A cell grows most if it has only single quotes.
const GROWTH: usize = 4;
/// What a text takes in memory beside its bytes.
const TEXT_BYTES: usize = 64;

/// How a cell is written into a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// As it is. In `outputs` it matches only itself.
    Text,
    /// For a place between the single quotes of a shell.
    Quoted,
    /// Cut to the length of a label.
    Label,
}

impl Encoding {
    const ALL: [Self; 3] = [Self::Text, Self::Quoted, Self::Label];

    fn letter(self) -> char {
        ['t', 'q', 'l'][self as usize]
    }
}

/// The text that stands in a shape for this part of a cell.
#[must_use]
pub fn hole(cell: usize, part: PathPart, encoding: Encoding) -> String {
    format!("{MARK}{}{cell}{}{MARK}", encoding.letter(), part.mark())
}

struct Hole {
    cell: usize,
    part: PathPart,
    encoding: Encoding,
}

impl Hole {
    fn parse(text: &str) -> Option<Self> {
        let encoding = Encoding::ALL.into_iter().find(|encoding| text.starts_with(encoding.letter()))?;
        let cell = text[1..].trim_end_matches(['.', '/']);
        let mark = &text[1 + cell.len()..];
        let part = PathPart::ALL.into_iter().find(|part| part.mark() == mark)?;
        Some(Self { cell: cell.parse().ok()?, part, encoding })
    }

    fn value(&self, cells: &[String]) -> String {
        let text = self.part.of(cells.get(self.cell).map_or("", String::as_str));
        match self.encoding {
            Encoding::Text => text.to_string(),
            Encoding::Quoted => text.replace('\'', r"'\''"),
            Encoding::Label => item::label_of(text),
        }
    }
}

/// What an item of a compact plan is made of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// An index of [`Plan::shapes`].
    pub shape: usize,
    /// The number of the item, and its values.
    pub cells: Vec<String>,
}

impl Row {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split('\t');
        let shape = words.next()?.parse().ok()?;
        let mut cells = Vec::new();
        for word in words {
            let mut cell = word.to_string();
            for (plain, escaped) in ESCAPES.into_iter().rev().filter(|_| word.contains('%')) {
                cell = cell.replace(escaped, plain);
            }
            cells.push(cell);
        }
        Some(Self { shape, cells })
    }

    /// Its line in the payload.
    #[must_use]
    pub fn line(&self) -> String {
        let mut line = self.shape.to_string();
        for cell in &self.cells {
            line.push('\t');
            let mut escaped_cell = cell.clone();
            for (plain, escaped) in ESCAPES.into_iter().filter(|(plain, _)| cell.contains(plain)) {
                escaped_cell = escaped_cell.replace(plain, escaped);
            }
            line.push_str(&escaped_cell);
        }
        line + "\n"
    }

    /// The text of a shape with these cells in its holes.
    #[must_use]
    pub fn fill(&self, text: &str) -> String {
        self.fill_with(text, |value| value)
    }

    fn fill_with(&self, text: &str, written: impl Fn(String) -> String) -> String {
        let mut filled = String::new();
        for (index, piece) in text.split(MARK).enumerate() {
            if index % 2 == 0 {
                filled.push_str(piece);
            } else if let Some(hole) = Hole::parse(piece) {
                filled.push_str(&written(hole.value(&self.cells)));
            }
        }
        filled
    }

    /// The same for a pattern of `outputs`, with the result that a job of its own would have.
    fn fill_pattern(&self, pattern: &str) -> String {
        let comma = if pattern.contains(',') { r"\," } else { "," };
        let filled = self.fill_with(pattern, |value| item::escape(&value).replace(',', comma));
        let filled = filled.trim_start_matches("./").replace("/./", "/");
        filled.strip_suffix('/').unwrap_or(&filled).to_string()
    }

    fn into_item(self, shape: &Item) -> Option<Item> {
        let fill_pair = |(name, text): (&String, &String)| (name.clone(), self.fill(text));
        let mut outputs: Vec<String> =
            shape.outputs.iter().map(|pattern| self.fill_pattern(pattern)).collect();
        outputs.sort();
        outputs.dedup();
        Some(Item {
            number: self.cells.first()?.parse().ok()?,
            script: None,
            args: shape.args.iter().map(|text| self.fill(text)).collect(),
            env: shape.env.iter().map(fill_pair).collect(),
            labels: shape.labels.iter().map(fill_pair).collect(),
            outputs,
            row: Some(self),
        })
    }
}

/// An upper bound of the memory that texts of a shape take when they are filled. It keeps a small payload from becoming a huge plan.
#[derive(Clone, Copy, Debug, Default)]
pub struct Weight {
    bytes: usize,
    holes: usize,
}

impl Weight {
    /// That of all fields but the script.
    #[must_use]
    pub fn of_fields(shape: &Item) -> Self {
        let pairs = shape.env.iter().chain(&shape.labels).flat_map(|(name, text)| [name, text]);
        Self::of(pairs.chain(&shape.args).chain(&shape.outputs))
    }

    /// That of the script.
    #[must_use]
    pub fn of_script(shape: &Item) -> Self {
        Self::of(shape.script.iter())
    }

    fn of<'a>(texts: impl Iterator<Item = &'a String>) -> Self {
        let mut weight = Self::default();
        for text in texts {
            weight.bytes += text.len() + TEXT_BYTES;
            weight.holes += text.matches(MARK).count().div_ceil(2);
        }
        weight
    }

    /// The bytes with the cells of this row.
    #[must_use]
    pub fn with(self, row: &Row) -> usize {
        let longest = row.cells.iter().map(String::len).max().unwrap_or(0);
        self.holes.saturating_mul(GROWTH * longest).saturating_add(self.bytes)
    }
}

/// The line of JSON.
#[derive(Serialize, Deserialize)]
struct Head {
    /// Without items.
    plan: Plan,
    shapes: Vec<Item>,
}

/// Whether this is the payload of a chunk in this format.
#[must_use]
pub fn is_compact(payload: &[u8]) -> bool {
    let Some(rest) = payload.strip_prefix(FIRST_LINE.as_bytes()) else { return false };
    let title_end = rest.iter().position(|byte| *byte == b'\n');
    title_end.is_some_and(|end| rest[end + 1..].starts_with(FORMAT_LINE.as_bytes()))
}

/// Reads what follows [`FORMAT_LINE`].
pub(crate) fn parse(text: &str) -> Option<Plan> {
    let (head, rows) = text.split_once('\n')?;
    let Head { plan, shapes } = serde_json::from_str(head).ok()?;
    let field_weights: Vec<Weight> = shapes.iter().map(Weight::of_fields).collect();
    let script_weights: Vec<Weight> = shapes.iter().map(Weight::of_script).collect();
    let mut free_weight = FIELDS_WEIGHT;
    let mut items = Vec::new();
    for line in rows.split_terminator('\n') {
        let row = Row::parse(line)?;
        let shape = shapes.get(row.shape)?;
        free_weight = free_weight.checked_sub(field_weights[row.shape].with(&row))?;
        if items.len() == MAX_ITEMS || script_weights[row.shape].with(&row) > SCRIPT_WEIGHT {
            return None;
        }
        items.push(row.into_item(shape)?);
    }
    Some(Plan { items, shapes, ..plan })
}

/// Writes what follows the title.
pub(crate) fn write(plan: &Plan) -> String {
    let mut head = Head { plan: plan.clone(), shapes: Vec::new() };
    head.shapes = std::mem::take(&mut head.plan.shapes);
    let items = std::mem::take(&mut head.plan.items);
    // Texts and numbers always have a form in JSON.
    let mut text = format!("{FORMAT_LINE}{}\n", serde_json::to_string(&head).unwrap_or_default());
    for row in items.iter().filter_map(|item| item.row.as_ref()) {
        text.push_str(&row.line());
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// As 0.6.0 writes it.
    const PAYLOAD: &str = concat!(
        "#!understudy chunk-runner\n2 items from 7 to 9\nformat 2\n",
        r#"{"plan":{"script":"true","retries":{"max_attempts":3,"base_ms":1000,"max_ms":1500,"rule":null},"#,
        r#""has_workdir":false,"secrets":[],"items":[]},"shapes":["#,
        r#"{"number":0,"args":["\u0000t1/.\u0000"],"env":{"N":"\u0000t0\u0000"},"labels":{"item":"\u0000l1\u0000"},"#,
        r#""outputs":["\u0000t1\u0000.gz"]},{"number":0,"script":"E='\u0000q1\u0000'"}]}"#,
        "\n0\t7\t./in/a*.txt\n1\t9\tit's%09%0A%2509\n"
    );

    #[test]
    fn a_payload_is_read_and_written_alike() {
        let plan = Plan::parse(PAYLOAD.as_bytes()).unwrap();
        let first = json!({"number": 7, "args": ["a*"], "env": {"N": "7"}, "labels": {"item": "./in/a*.txt"},
            "outputs": [r"in/a\*.txt.gz"]});
        assert_eq!(json!(plan.items), json!([first, {"number": 9}]));
        assert_eq!([0, 1].map(|index| plan.script_of(&plan.items[index])), ["true", "E='it'\\''s\t\n%09'"]);
        assert_eq!(plan.payload(), PAYLOAD);
        assert!(is_compact(PAYLOAD.as_bytes()) && !is_compact(Plan::default().payload().as_bytes()));
    }

    #[test]
    fn what_0_5_0_takes_for_the_plan_is_no_json() {
        let behind_title = PAYLOAD.splitn(3, '\n').last().unwrap();
        assert!(serde_json::from_str::<serde_json::Value>(behind_title).is_err());
    }

    #[test]
    fn a_small_payload_does_not_become_a_huge_plan() {
        let holes = hole(1, PathPart::Whole, Encoding::Text).repeat(1_000);
        let is_read = |shape: &Item, rows: usize, cell_bytes: usize| {
            let row = Row { shape: 0, cells: vec!["1".to_string(), "x".repeat(cell_bytes)] };
            let items = vec![Item { row: Some(row), ..Item::default() }; rows];
            let plan = Plan { items, shapes: vec![shape.clone()], ..Plan::default() };
            Plan::parse(plan.payload().as_bytes()).is_some()
        };
        let in_args = Item { args: vec![holes.clone()], ..Item::default() };
        assert!(is_read(&in_args, 2, 100) && !is_read(&in_args, 2, 100_000));
        let in_script = Item { script: Some(holes), ..Item::default() };
        assert!(is_read(&in_script, MAX_ITEMS, 100));
        assert!(!is_read(&in_script, 1, 100_000) && !is_read(&in_script, MAX_ITEMS + 1, 1));
    }
}
