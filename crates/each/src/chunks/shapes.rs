//! Turns items into the rows and shapes of a [compact](api_types::chunk::compact) plan. A script is filled once for each shape, with
//! holes in place of the values.

use std::collections::BTreeMap;
use std::rc::Rc;

use api_types::chunk::Item;
use api_types::chunk::compact::{Encoding, Row, Weight, hole};
use protocol::item::{LABEL, PathPart};

use super::{Template, check_variable, refusal};
use crate::Message;
use crate::jobs::{Payload, json_bytes};
use crate::script;

/// A shape, with what is known of its size.
pub(super) struct Shape {
    pub(super) item: Item,
    /// In the payload.
    pub(super) bytes: usize,
    pub(super) fields_weight: Weight,
    pub(super) script_weight: Weight,
}

/// Where the script of an item is.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Script {
    Common,
    Cell(usize),
    /// In the shape. For each placeholder, whether its value stands in the script itself.
    Shape(Vec<bool>),
}

/// What items with the same shape have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    script: Script,
    has_label: bool,
}

pub(super) struct Shapes<'a> {
    template: &'a Template<'a>,
    /// For each placeholder, whether the script has it.
    in_script: Vec<bool>,
    /// The scripts with holes. `None` if there is no such script.
    scripts: BTreeMap<Vec<bool>, Option<String>>,
    known: BTreeMap<Key, Rc<Shape>>,
}

impl<'a> Shapes<'a> {
    pub(super) fn new(template: &'a Template<'a>) -> Self {
        let in_script = match &template.jobs.payload {
            Payload::Filled(text) => template.jobs.placeholders.each_is_in(text),
            _ => Vec::new(),
        };
        Self { template, in_script, scripts: BTreeMap::new(), known: BTreeMap::new() }
    }

    /// The shape and the row of an item. The row does not name its shape yet.
    pub(super) fn of(
        &mut self,
        index: usize,
        values: &[String],
        item: &Item,
    ) -> Result<(Rc<Shape>, Row), Message> {
        let mut row = Row { shape: 0, cells: vec![item.number.to_string()] };
        row.cells.extend_from_slice(self.template.jobs.items.cells(index));
        let script = self.script(index, values, &mut row)?;
        if script != Script::Common {
            row.cells.iter().try_for_each(|cell| check_variable(cell))?;
        }
        let key = Key { script, has_label: item.labels.contains_key(LABEL) };
        if let Some(shape) = self.known.get(&key) {
            return Ok((Rc::clone(shape), row));
        }
        let shape = Rc::new(self.shape(&key)?);
        self.known.insert(key, Rc::clone(&shape));
        Ok((shape, row))
    }

    /// A script that no shape can stand for becomes a further cell.
    fn script(&mut self, index: usize, values: &[String], row: &mut Row) -> Result<Script, Message> {
        let jobs = self.template.jobs;
        let text = match &jobs.payload {
            _ if self.template.shares_script => return Ok(Script::Common),
            Payload::Filled(text) => text,
            _ => return Ok(Script::Cell(1)),
        };
        let mut plain = script::plain_values("sh", text, &jobs.placeholders, values);
        if jobs.placeholders.are_columns() {
            for (is_plain, is_used) in plain.iter_mut().zip(&self.in_script) {
                *is_plain |= !is_used;
            }
        }
        let with_holes = self.scripts.entry(plain.clone()).or_insert_with(|| {
            let (as_text, quoted) =
                (jobs.placeholders.holes(Encoding::Text), jobs.placeholders.holes(Encoding::Quoted));
            script::fill_with("sh", text, &jobs.placeholders, &plain, &as_text, &quoted).ok()
        });
        // Python has other quotes, and a plain cell may name the program for which another cell would be code.
        let depends_on_values =
            plain.contains(&false) && (jobs.placeholders.are_columns() || !script::is_shell("sh", text));
        if with_holes.is_some() && !depends_on_values {
            return Ok(Script::Shape(plain));
        }
        let own = jobs.own_payload(index, values)?.unwrap_or_default();
        if with_holes.as_ref().is_some_and(|with_holes| row.fill(with_holes) == own) {
            return Ok(Script::Shape(plain));
        }
        row.cells.push(own);
        Ok(Script::Cell(row.cells.len() - 1))
    }

    fn shape(&self, key: &Key) -> Result<Shape, Message> {
        let jobs = self.template.jobs;
        let job = jobs.filled(&jobs.placeholders.holes(Encoding::Text));
        let mut item: Item = serde_json::from_value(job).map_err(|cause| refusal(&cause.to_string()))?;
        self.template.remove_common(&mut item);
        if key.has_label {
            item.labels.entry(LABEL.to_string()).or_insert_with(|| hole(1, PathPart::Whole, Encoding::Label));
        }
        item.script = match &key.script {
            Script::Common => None,
            Script::Cell(cell) => Some(hole(*cell, PathPart::Whole, Encoding::Text)),
            Script::Shape(plain) => self.scripts[plain].clone(),
        };
        check_variable(item.script.as_deref().unwrap_or_default())?;
        // One more for the comma.
        let bytes = json_bytes(&item) + 1;
        Ok(Shape {
            bytes,
            fields_weight: Weight::of_fields(&item),
            script_weight: Weight::of_script(&item),
            item,
        })
    }
}
