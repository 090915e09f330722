//! Which files of which jobs an archive of results has, and under which paths.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chunk::RESULTS;
use http_service::Problem;
use protocol::JobId;

use crate::batches::items::reader::ItemReader;

/// How the files are arranged.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Layout {
    /// Each job has a folder.
    pub(super) by_job: bool,
    /// The items of chunks count as jobs.
    pub(super) by_item: bool,
}

/// The files of one job.
pub(super) struct Part {
    pub(super) job: JobId,
    /// Its folder. All runs of a job have the same.
    pub(super) folder: PathBuf,
    /// Whether the files that belong to no item are wanted.
    pub(super) has_own_files: bool,
    in_chunk: bool,
    /// The items that have succeeded in this run of a chunk and have files, by their folder in the result.
    items: BTreeMap<PathBuf, ItemFiles>,
}

struct ItemFiles {
    /// The item's folder in the archive.
    folder: PathBuf,
    /// Its folders that are results.
    results: Vec<String>,
}

/// A file, link or folder of an item.
pub(super) struct ItemFile<'a> {
    /// The item's folder in the archive.
    pub(super) item: &'a Path,
    /// Below that folder.
    pub(super) path: &'a Path,
    /// The result that it is, or is a part of.
    pub(super) result: &'a Path,
}

/// A part for each job in which an item of the reader has run.
pub(super) async fn read(reader: &mut ItemReader, batch: JobId) -> Result<Vec<Part>, Problem> {
    let (mut parts, mut positions) = (Vec::new(), BTreeMap::new());
    while let Some(item) = reader.next().await? {
        let Ok(job) = item.job.id.parse() else { continue };
        let position = *positions.entry(job).or_insert_with(|| {
            let place = item.job.place_in(batch).map(|place| format!("{place:04}"));
            let folder = place.unwrap_or_else(|| item.job.id.clone()).into();
            parts.push(Part { folder, in_chunk: item.in_chunk, ..Part::whole(job) });
            parts.len() - 1
        });
        if let Some(files_in) = &item.files_in {
            let files = ItemFiles { folder: item.file_name(Some(batch)).into(), results: item.folders };
            parts[position].items.insert(files_in.into(), files);
        }
    }
    Ok(parts)
}

impl Part {
    /// All files of a job.
    pub(super) fn whole(job: JobId) -> Self {
        Self { job, folder: PathBuf::new(), has_own_files: true, in_chunk: false, items: BTreeMap::new() }
    }

    pub(super) fn is_chunk(&self) -> bool {
        self.in_chunk
    }

    /// Whether the file or folder of the result with this name is wanted, or has something that is.
    pub(super) fn needs(&self, name: &(impl AsRef<Path> + ?Sized)) -> bool {
        let name = name.as_ref();
        self.has_own_files
            || (name == Path::new(RESULTS) && !self.items.is_empty())
            || self.item_of(name).is_some()
    }

    /// The wanted item whose folder is or has this path, and the rest of the path.
    fn item_of<'a>(&'a self, name: &'a Path) -> Option<(&'a ItemFiles, &'a Path)> {
        let folder: PathBuf = name.components().take(2).collect();
        Some((self.items.get(&folder)?, name.strip_prefix(&folder).ok()?))
    }

    /// `None` if no wanted item would have this entry of the result as a job.
    pub(super) fn item_file<'a>(&'a self, name: &'a Path, is_folder: bool) -> Option<ItemFile<'a>> {
        let (files, path) = self.item_of(name)?;
        let in_folder = files.results.iter().map(Path::new).find(|result| path.starts_with(result));
        let result = in_folder.or((!is_folder).then_some(path))?;
        Some(ItemFile { item: &files.folder, path, result })
    }

    /// The path in the archive of an entry of the result. `None` if it is left out.
    pub(super) fn path_of(&self, name: &Path, is_folder: bool, layout: Layout) -> Option<PathBuf> {
        let (mut folder, mut path) = (self.folder.as_path(), name);
        if self.in_chunk && layout.by_item {
            let file = self.item_file(name, is_folder)?;
            (folder, path) = (file.item, file.path);
        } else if !self.needs(name) {
            return None;
        }
        Some(if layout.by_job { folder.join(path) } else { path.to_path_buf() })
    }
}
