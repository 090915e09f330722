//! Result files that are shown as pictures.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use askama::Template;

#[derive(Template)]
#[template(path = "pictures.html")]
pub(crate) struct Gallery {
    pub(crate) pictures: Vec<Picture>,
}

pub(crate) struct Picture {
    /// Keeps the element, and so the loaded file, when pictures appear before it.
    key: u64,
    source: String,
    caption: String,
}

impl Picture {
    pub(crate) fn new(job: &str, file: &str, caption: &str) -> Self {
        let path: Vec<String> = file.split('/').map(crate::schedules::encoded).collect();
        let key = BuildHasherDefault::<DefaultHasher>::default().hash_one((job, file));
        Self {
            key,
            source: format!("/api/v1/jobs/{job}/files/{}", path.join("/")),
            caption: crate::text::excerpt(caption),
        }
    }
}
