//! The images that a node offers: the entries of a folder.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::IsolationSettings;

/// Most images of a node, and the longest name. Each report to the leader lists them.
const MAX_IMAGES: usize = 100;
const NAME_BYTES: usize = 100;

impl IsolationSettings {
    /// The images by their names: folders, and files without their ending `.sif`.
    #[must_use]
    pub fn find_images(&self) -> BTreeMap<String, PathBuf> {
        let entries =
            self.images.iter().flat_map(|folder| super::resolved(folder).read_dir()).flatten().flatten();
        let named = entries.filter_map(|entry| {
            let (file, path) = (entry.file_name().into_string().ok()?, entry.path());
            let name = file.strip_suffix(".sif").or(path.is_dir().then_some(&file))?;
            (!file.starts_with('.') && name.len() <= NAME_BYTES).then(|| (name.to_owned(), path))
        });
        named.take(MAX_IMAGES).collect()
    }
}
