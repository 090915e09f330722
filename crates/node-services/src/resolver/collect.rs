//! Decides what each job gets of the results of others, and writes one manifest for all. All of it blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::sync::Arc;

use file_store::listing::{BrokenLink, Listing, ResolveError, Wanted};
use file_store::manifest::ManifestWriter;
use file_store::{CancelFlag, Hasher};
use protocol::inputs::Section;
use protocol::limits::FILE_NAME_BYTES;
use protocol::step::{self, ListedItem};
use protocol::stored_file::overlap;
use protocol::submit::is_file_name;
use protocol::{CacheKey, CacheRule, FileSum, Job, JobId, JobSpec, Resolution, codec, item};

use super::sources::{Source, Sources};
use crate::limits::RESOLVED_ENTRIES;

/// The resolution of a job, still without manifest and cached result.
#[derive(Clone)]
pub(super) struct Resolved {
    pub(super) id: JobId,
    pub(super) resolution: Resolution,
    /// The key under which a result is to be looked for.
    pub(super) lookup: Option<CacheKey>,
}

/// The files of a source that a pattern stands for.
struct Selection {
    source: Source,
    files: Listing,
    broken: Vec<BrokenLink>,
    sum: FileSum,
    section: Section,
}

struct Collector<'a> {
    sources: &'a mut Sources,
    manifest: Option<ManifestWriter>,
    selections: BTreeMap<(Source, Wanted), Arc<Selection>>,
    /// Pairs of selections that fit into one folder.
    checked: BTreeSet<(FileSum, FileSum)>,
    /// The job whose inline files were read last.
    last: Option<Arc<Job>>,
    /// Files in listings and selections.
    entries: usize,
}

/// Resolves the first of these jobs, as many as fit into memory, except those that must wait. Also returns their manifest, if any gets files.
pub(super) fn all(
    sources: &mut Sources,
    jobs: &[JobId],
    cancel: &CancelFlag,
) -> io::Result<(Vec<Resolved>, Option<File>)> {
    let mut collector = Collector {
        sources,
        manifest: None,
        selections: BTreeMap::new(),
        checked: BTreeSet::new(),
        last: None,
        entries: 0,
    };
    let mut resolved = Vec::new();
    for &id in jobs {
        cancel.check()?;
        let job = collector.sources.job(id).map_err(io::Error::other)?;
        let resolution = match collector.sources.is_reopened(&job.spec) {
            Ok(true) => continue,
            Ok(false) => collector.resolve(&job.spec),
            Err(error) => Err(error),
        };
        let resolution = match resolution {
            Ok(resolution) => resolution,
            Err(ResolveError::Permanent(why)) => Resolution::Failed(why),
            Err(ResolveError::Transient(error)) => return Err(error),
        };
        let lookup = match &resolution {
            Resolution::Inputs { cache: Some(rule), .. } => {
                job.spec.extensions.answer_rule().map(|_| rule.key)
            }
            _ => None,
        };
        resolved.push(Resolved { id, resolution, lookup });
        if collector.entries + collector.checked.len() >= RESOLVED_ENTRIES {
            break;
        }
    }
    Ok((resolved, collector.manifest.map(ManifestWriter::finish).transpose()?))
}

impl Collector<'_> {
    fn resolve(&mut self, job: &JobSpec) -> Result<Resolution, ResolveError> {
        let files = |pattern: Option<&str>| pattern.map_or(Wanted::All, |text| Wanted::Pattern(text.into()));
        let mut wanted: Vec<(Source, Wanted)> =
            job.extensions.sources().map(|(id, pattern)| ((id, None), files(pattern))).collect();
        if let Some(step) = &job.extensions.step {
            let source = |position| (step.run, Some(position));
            if let Some(each) = step.unexpanded() {
                let items = match &each.pattern {
                    Some(pattern) => self.matching_items(source(each.position), pattern)?,
                    None => job.extensions.items.iter().map(ListedItem::text).collect(),
                };
                let error = self.sources.view.ledger.expansion_error(job, &items);
                return Ok(error.map_or(Resolution::Items(items), Resolution::Failed));
            }
            if let Some(each) = step.item_source() {
                let name = item::file_of(step.item.as_deref().unwrap_or_default());
                wanted.push((source(each.position), Wanted::Item(name.to_string())));
            }
            wanted.extend(
                step.needs.iter().map(|need| (source(need.position), files(need.pattern.as_deref()))),
            );
        }
        let mut selected: BTreeMap<FileSum, Arc<Selection>> = BTreeMap::new();
        for key in wanted {
            let new = self.select(key)?;
            for other in selected.values() {
                if !self.checked.contains(&(other.sum, new.sum)) {
                    other.files.check_beside(&new.files).map_err(|error| {
                        let [one, other] = [other, &new].map(|selection| self.sources.name(selection.source));
                        ResolveError::Permanent(format!("inputs from {one} and {other}: {error}"))
                    })?;
                    self.checked.insert((other.sum, new.sum));
                }
            }
            selected.insert(new.sum, new);
        }
        self.check_links(job, &selected)?;
        let cache = job.extensions.cache.as_ref().map(|rule| {
            let key = Hasher::digest(&codec::encode(&(job.cache_key(), Vec::from_iter(selected.keys())))).0;
            Box::new(CacheRule { key, max_age_ms: rule.max_age_ms, answer: None })
        });
        Ok(Resolution::Inputs {
            manifest: None,
            sections: selected.values().map(|one| one.section).collect(),
            cache,
        })
    }

    /// The target of a link may also come from another source, or with the job.
    fn check_links(
        &self,
        job: &JobSpec,
        selected: &BTreeMap<FileSum, Arc<Selection>>,
    ) -> Result<(), ResolveError> {
        let is_missing = |link: &&BrokenLink| {
            !job.extensions.input_names().any(|name| overlap(name, &link.target.to_string_lossy()))
                && !selected.values().any(|other| other.files.has(&link.target))
        };
        for selection in selected.values() {
            if let Some(BrokenLink { path, target }) = selection.broken.iter().find(is_missing) {
                let source = self.sources.name(selection.source);
                return Err(ResolveError::Permanent(format!(
                    "inputs from {source}: {path:?} is a link to {target:?}, which is not among the results; add that to the outputs, or make a copy instead of the link"
                )));
            }
        }
        Ok(())
    }

    fn matching_items(&mut self, source: Source, pattern: &str) -> Result<Vec<String>, ResolveError> {
        // An older leader would not find the file of an item that begins with `./`.
        let marks_dashes = self.sources.view.ledger.level() >= step::LISTED_LEVEL;
        let mut items = Vec::new();
        for path in self.sources.with(source, &mut self.entries, |files| files.find(pattern))? {
            let Some(name) = path.to_str().filter(|name| is_file_name(name)) else {
                return Err(ResolveError::Permanent(format!(
                    "the item {path:?} must be UTF-8 of at most {FILE_NAME_BYTES} bytes, without control characters"
                )));
            };
            items.push(if marks_dashes { item::of_file(name) } else { name.to_string() });
        }
        Ok(items)
    }

    fn select(&mut self, key: (Source, Wanted)) -> Result<Arc<Selection>, ResolveError> {
        if let Some(known) = self.selections.get(&key) {
            return Ok(Arc::clone(known));
        }
        let (files, broken) = self.sources.with(key.0, &mut self.entries, |files| files.select(&key.1))?;
        self.entries += files.entries();
        let manifest = match &mut self.manifest {
            Some(manifest) => manifest,
            None => self.manifest.insert(self.sources.store.new_manifest()?),
        };
        let section = manifest.add(&files, |id, name| {
            let job = self.last.take().filter(|job| job.id == id).map_or_else(|| self.sources.job(id), Ok)?;
            let result = self.last.insert(job).result.as_ref();
            result
                .and_then(|result| result.files.get(name).cloned())
                .ok_or_else(|| io::Error::from(io::ErrorKind::NotFound).into())
        })?;
        let selection = Arc::new(Selection { source: key.0, sum: files.sum(), files, broken, section });
        self.selections.insert(key, Arc::clone(&selection));
        Ok(selection)
    }
}
