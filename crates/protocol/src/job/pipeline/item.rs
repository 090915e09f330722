//! Items: the lines or files for each of which a job runs.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem::take;

use crate::file_metadata::FileMetadata;
use crate::job::JobSpec;
use crate::start_time::StartTime;
use crate::stored_file::StoredFile;

/// The label with the item of a job.
pub const LABEL: &str = "item";
/// The variable with the item of a job.
pub const VARIABLE: &str = "EACH";
/// Longest label of a line.
const LABEL_BYTES: usize = 200;

/// A part of an item that is a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathPart {
    /// `a/b.c`
    Whole,
    /// `a/b`
    WithoutEnding,
    /// `b.c`
    Name,
    /// `a`
    Folder,
    /// `b`
    Stem,
}

impl PathPart {
    /// All parts.
    pub const ALL: [Self; 5] = [Self::Whole, Self::WithoutEnding, Self::Name, Self::Folder, Self::Stem];

    /// What stands for it between braces.
    #[must_use]
    pub fn mark(self) -> &'static str {
        ["", ".", "/", "//", "/."][self as usize]
    }

    /// What follows [`VARIABLE`] in the name of its variable.
    #[must_use]
    pub fn suffix(self) -> &'static str {
        ["", "_PATH", "_NAME", "_FOLDER", "_STEM"][self as usize]
    }

    /// This part of an item.
    #[must_use]
    pub fn of(self, item: &str) -> &str {
        let (folder, name) = item.rsplit_once('/').unwrap_or((".", item));
        // A leading point belongs to the name, as in `.profile`.
        let ending = name.rfind('.').filter(|at| *at > 0).map_or(0, |at| name.len() - at);
        match self {
            Self::Whole => item,
            Self::WithoutEnding => &item[..item.len() - ending],
            Self::Name => name,
            Self::Folder if folder.is_empty() => "/",
            Self::Folder => folder,
            Self::Stem => &name[..name.len() - ending],
        }
    }
}

/// The pattern that matches only this text.
#[must_use]
pub fn escape(text: &str) -> String {
    text.chars().flat_map(|c| "*?[{}\\".contains(c).then_some('\\').into_iter().chain([c])).collect()
}

/// The value of [`LABEL`] for a line, which is cut if it is long.
#[must_use]
pub fn label_of(line: &str) -> String {
    if line.len() <= LABEL_BYTES {
        return line.to_string();
    }
    let mut end = LABEL_BYTES - '…'.len_utf8();
    while !line.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}…", &line[..end])
}

/// The item for a file. A program would take a name with a leading dash for an option.
#[must_use]
pub fn of_file(name: &str) -> String {
    if name.starts_with('-') { format!("./{name}") } else { name.to_string() }
}

/// The name of the file that an item of [`of_file`] stands for.
#[must_use]
pub fn file_of(item: &str) -> &str {
    item.strip_prefix("./").unwrap_or(item)
}

/// The text with the parts of an item, as `written` gives them, in place of their placeholders.
fn fill(text: &str, item: &str, written: impl Fn(&str) -> String) -> String {
    let mut pieces = text.split('{');
    let first = pieces.next().unwrap_or_default().to_string();
    pieces.fold(first, |filled, piece| {
        let rest = |part: PathPart| Some((part, piece.strip_prefix(part.mark())?.strip_prefix('}')?));
        match PathPart::ALL.into_iter().find_map(rest) {
            Some((part, rest)) => filled + &written(part.of(item)) + rest,
            None => filled + "{" + piece,
        }
    })
}

/// The pattern of `outputs` or `needs` for an item.
#[must_use]
pub fn fill_pattern(pattern: &str, item: &str) -> String {
    // A comma would end an alternative, as in `{{}.a,b}`.
    let has_braces = fill(pattern, item, |_| String::new()).contains('{');
    let filled =
        fill(pattern, item, |part| if has_braces { escape(part).replace(',', "\\,") } else { escape(part) });
    // The folder of an item without one is `.`, which names of files cannot have.
    filled.trim_start_matches("./").replace("/./", "/")
}

/// The inputs that only the job of one item gets.
#[derive(Default)]
struct OwnInputs {
    files: Vec<StoredFile>,
    metadata: BTreeMap<String, FileMetadata>,
}

/// Makes the jobs of a step for its items.
pub struct ItemJobs {
    /// What all of them have.
    common: JobSpec,
    own: BTreeMap<String, OwnInputs>,
}

impl ItemJobs {
    /// Divides the inputs of a step among its items.
    #[must_use]
    pub fn of(step: &JobSpec) -> Self {
        let (mut common, mut own) = (step.clone(), BTreeMap::<String, OwnInputs>::new());
        let job = &mut common.extensions;
        let listed = take(&mut job.items).into_iter().filter(|item| item.is_file);
        let names: BTreeSet<String> = listed.map(|item| item.name).collect();
        let owner = |name: &str| {
            let folders = name.match_indices('/').map(|(at, _)| &name[..at]);
            folders.chain([name]).find_map(|path| names.get(path)).cloned()
        };
        for file in take(&mut job.stored_files) {
            match owner(&file.name) {
                Some(item) => own.entry(item).or_default().files.push(file),
                None => job.stored_files.push(file),
            }
        }
        for (name, metadata) in take(&mut job.file_metadata) {
            match owner(&name) {
                Some(item) => own.entry(item).or_default().metadata.insert(name, metadata),
                None => job.file_metadata.insert(name, metadata),
            };
        }
        Self { common, own }
    }

    /// The job for one item. The payload stays as it is, so that no name can become code.
    #[must_use]
    pub fn job(&self, item: &str) -> JobSpec {
        let mut job = self.common.clone();
        if let Some(own) = self.own.get(file_of(item)) {
            job.extensions.stored_files.extend(own.files.iter().cloned());
            job.extensions.stored_files.sort_by(|one, other| one.name.cmp(&other.name));
            job.extensions.file_metadata.extend(own.metadata.clone());
        }
        for text in job.args.iter_mut().chain(job.env.values_mut()).chain(job.labels.values_mut()) {
            *text = fill(text, item, ToString::to_string);
        }
        job.env.extend(
            PathPart::ALL.map(|part| (format!("{VARIABLE}{}", part.suffix()), part.of(item).to_string())),
        );
        job.labels.insert(LABEL.to_string(), item.to_string());
        let extensions = &mut job.extensions;
        // The step has waited already.
        extensions.start = extensions.start.map(|_| StartTime::After(0));
        if let Some(step) = &mut extensions.step {
            step.item = Some(item.to_string());
            let needed = step.needs.iter_mut().filter_map(|source| source.pattern.as_mut());
            needed.chain(&mut extensions.outputs).for_each(|pattern| *pattern = fill_pattern(pattern, item));
        }
        job
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listed_file_goes_only_to_the_job_of_its_item() {
        let job_of = |sum_of_b: &str, item: &str| {
            let stored = |digit: &str| serde_json::json!({"file": format!("sha256:{}", digit.repeat(64))});
            let folder = serde_json::json!({"archive": format!("sha256:{}", "0".repeat(64))});
            let files = serde_json::json!({"-a": stored("1"), "b": stored(sum_of_b), "c": folder, "c/large": stored("3"),
                "c.txt": stored("4")});
            let each = serde_json::json!([{"file": "-a"}, {"file": "b"}, {"file": "c"}, "c.txt"]);
            let fields =
                serde_json::json!({"steps": [{"name": "s", "class": "sh", "files": files, "each": each}]});
            let pipeline = crate::submit::parse_pipeline(fields.as_object().unwrap(), 0).unwrap();
            ItemJobs::of(&pipeline.steps[0]).job(item)
        };
        let names = |item| job_of("2", item).extensions.input_names().collect::<Vec<_>>().join(" ");
        assert_eq!(
            ["./-a", "b", "c", "c.txt"].map(names),
            ["-a c.txt", "b c.txt", "c c.txt c/large", "c.txt"]
        );
        assert_eq!(job_of("2", "c").cache_key(), job_of("5", "c").cache_key());
        assert_ne!(job_of("2", "b").cache_key(), job_of("5", "b").cache_key());
    }

    #[test]
    fn an_item_is_neither_a_pattern_nor_a_placeholder() {
        assert_eq!(fill("{x} {/.}-{//} {{}}", "a/{}.b", ToString::to_string), "{x} {}-a {a/{}.b}");
        assert_eq!(fill_pattern("{}.*", "a,[1]*"), r"a,\[1]\*.*");
        assert_eq!(fill_pattern("{{},log}", "a,b"), r"{a\,b,log}");
        assert_eq!(fill_pattern("{//}/{/.}.png", "a.svg"), "a.png");
    }
}
