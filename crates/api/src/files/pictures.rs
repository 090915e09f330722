//! Which files of a result are pictures. Only formats that cannot hold a script count, and only by their first bytes.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::ops::Range;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use api_types::Pictures;
use file_store::{CancelFlag, FileStore, FoundFile};
use futures_util::StreamExt as _;
use node::NodeView;
use node_services::stored_files::{StoredReader, store};
use parking_lot::Mutex;
use protocol::stored_file::TOP_FOLDER;
use protocol::{FileKind, FileSum, Job, StoredFile};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use super::results::archive_permit;
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::{self, Reply};

/// Largest file that counts as a picture.
const PICTURE_BYTES: u64 = 8 << 20;
/// Most pictures of a job, and most of its stored files that are examined.
const JOB_PICTURES: usize = 24;
/// Bytes that tell the format.
const HEAD_BYTES: u64 = 12;
/// How far the archive of a folder is searched, and the longest path in it that is listed.
const SEARCHED_BYTES: u64 = 32 << 20;
const PATH_BYTES: usize = 200;
/// How long one request reads stored files. The pictures in further ones are left out.
pub(crate) const SEARCH_TIME: Duration = Duration::from_secs(2);
/// Most entries of [`EXAMINED`]. It is emptied when it is full.
const EXAMINED_FILES: usize = 1_024;

/// The paths of pictures in stored files, by checksum and whether it is a folder. A live page asks for them every second.
static EXAMINED: Mutex<BTreeMap<(FileSum, bool), Vec<String>>> = Mutex::new(BTreeMap::new());

/// The media type of a file with this beginning and size, if it is a picture.
pub(super) fn media_type(head: &[u8], bytes: u64) -> Option<&'static str> {
    match head {
        _ if bytes > PICTURE_BYTES => None,
        _ if head.starts_with(b"\x89PNG\r\n\x1a\n") => Some("image/png"),
        [0xff, 0xd8, 0xff, ..] => Some("image/jpeg"),
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => Some("image/webp"),
        _ => None,
    }
}

/// Reads the beginning of a part of a stored file.
pub(super) async fn head(store: &FileStore, found: FoundFile, part: Range<u64>) -> Option<bytes::Bytes> {
    pin!(store.read(found, part.start..part.end.min(part.start + HEAD_BYTES))).next().await?.ok()
}

/// `GET /jobs/{id}/pictures`.
pub(crate) async fn list(context: ApiContext, call: Call) -> Reply {
    let found = crate::jobs::job::named(&context, &call).await?;
    let names = of_job(&context, &found.view, &found.job, JOB_PICTURES, Instant::now() + SEARCH_TIME).await;
    Ok(response::json(&Pictures { names }))
}

/// The names of up to `most` pictures of a result.
pub(crate) async fn of_job(
    context: &ApiContext,
    view: &NodeView,
    job: &Job,
    most: usize,
    deadline: Instant,
) -> Vec<String> {
    let Some(result) = &job.result else { return Vec::new() };
    let inline = result.result_files().filter(|(_, bytes)| media_type(bytes, bytes.len() as u64).is_some());
    let mut names: Vec<String> = inline.map(|(name, _)| name.to_string()).collect();
    let stored = result
        .stored_files
        .iter()
        .filter(|file| view.ledger.keeps_file(job, &file.name) && is_candidate(file));
    for file in stored.take(most) {
        let key = (file.sum, file.kind == FileKind::Archive);
        let mut paths = EXAMINED.lock().get(&key).cloned();
        if paths.is_none()
            && Instant::now() < deadline
            && let Ok(Some(found)) = timeout_at(deadline, examine(context, file)).await
        {
            let mut examined = EXAMINED.lock();
            if examined.len() >= EXAMINED_FILES {
                examined.clear();
            }
            examined.insert(key, found.clone());
            paths = Some(found);
        }
        names.extend(paths.into_iter().flatten().map(|path| match file.name.as_str() {
            name if path.is_empty() => name.to_string(),
            TOP_FOLDER => path,
            folder => format!("{folder}/{path}"),
        }));
    }
    names.sort();
    names.truncate(most);
    names
}

/// Whether a stored file is worth reading, which may take a request to another node.
fn is_candidate(file: &StoredFile) -> bool {
    let extension = Path::new(&file.name).extension().unwrap_or_default();
    let is_named_so =
        ["png", "jpg", "jpeg", "webp"].iter().any(|known| extension.eq_ignore_ascii_case(known));
    file.is_in_folder() && (file.kind == FileKind::Archive || (is_named_so && file.bytes <= PICTURE_BYTES))
}

/// The paths of the pictures in a folder, or the empty path for a file that is one. `None` if it cannot be read now.
async fn examine(context: &ApiContext, file: &StoredFile) -> Option<Vec<String>> {
    let store = store(context).await.ok()?;
    if file.kind != FileKind::Archive {
        let head = head(&store, store.find(file.sum).await.ok()?, 0..file.bytes).await?;
        return Some(media_type(&head, file.bytes).map(|_| String::new()).into_iter().collect());
    }
    let (permit, runtime, file) = (archive_permit(context).ok()?, Handle::current(), file.clone());
    let search = move |cancel: &CancelFlag| {
        let (_held, mut paths) = (permit, Vec::new());
        for entry in tar::Archive::new(StoredReader::open(&runtime, &store, &file)?).entries()? {
            cancel.check()?;
            let (mut entry, mut head) = (entry?, Vec::new());
            entry.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
            if entry.header().entry_type().is_file() && media_type(&head, entry.size()).is_some() {
                paths
                    .extend(entry.path()?.to_str().filter(|path| path.len() <= PATH_BYTES).map(String::from));
            }
            if paths.len() == JOB_PICTURES
                || entry.raw_file_position().saturating_add(entry.size()) > SEARCHED_BYTES
            {
                break;
            }
        }
        Ok(paths)
    };
    CancelFlag::run(search).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_three_formats_of_a_limited_size_are_pictures() {
        assert_eq!(media_type(b"\xff\xd8\xff\xe0", PICTURE_BYTES), Some("image/jpeg"));
        assert_eq!(media_type(b"\xff\xd8\xff\xe0", PICTURE_BYTES + 1), None);
        for other in ["", "<svg xmlns=", "<!doctype html>", "RIFF1234WAVE", "GIF89a"] {
            assert_eq!(media_type(other.as_bytes(), 100), None);
        }
    }
}
