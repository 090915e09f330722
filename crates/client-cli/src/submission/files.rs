//! Files of a job: files sent with the job and returned from it (`--input`, `--output`), or an existing folder of its node
//! (`--workdir`, `--here`).

pub(crate) mod current_folder;
pub(crate) mod exclude;
pub(crate) mod guards;
pub(crate) mod inputs;
pub(crate) mod sums;
mod upload;
pub(crate) mod version;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use api_types::JobFields;
use clap::Args;
use protocol::limits::{FILE_NAME_BYTES, PAYLOAD_BYTES};
use protocol::submit::is_file_name;
use text::file as text_file;

use crate::requests::client::Client;
use crate::terminal::exit::Failure;
use inputs::{Input, Uploads};
use version::SentFiles;

/// Number of words in a script that are checked for file names.
const MAX_WORDS: usize = 1_000;
/// Most file names in one message.
const MAX_LISTED_NAMES: usize = 3;

/// Files and folder of a job.
#[derive(Debug, Default, Args)]
pub(crate) struct FileFlags {
    /// File or folder to send along, of any size; the program finds it under the same name (repeatable)
    #[arg(long = "input", value_name = "PATH")]
    inputs: Vec<String>,
    /// What to leave out of the folders of --input, written as in .gitignore: .git, /build, '*.pyc' (repeatable)
    #[arg(long, value_name = "PATTERN", requires = "inputs")]
    pub(crate) exclude: Vec<String>,
    /// File, folder or pattern such as 'frames/*.png' to keep with the result; `run` writes it to this folder (repeatable)
    #[arg(long = "output", value_name = "PATH")]
    outputs: Vec<String>,
    /// Run in this folder, on any node that has the path [default: a new, empty folder]
    #[arg(long, value_name = "DIR", conflicts_with = "inputs")]
    workdir: Option<PathBuf>,
    /// Run in the current folder, on this machine or one that shares it
    #[arg(long, conflicts_with_all = ["inputs", "workdir"])]
    here: bool,
    /// Accept another machine's folder with the path of the current one
    #[arg(long)]
    pub(crate) anywhere: bool,
    #[arg(skip)]
    sent: OnceLock<Arc<SentFiles>>,
    /// Whether small inputs are stored files too. The cache tells those from files in the submission.
    #[arg(skip)]
    pub(crate) stores_all: bool,
}

impl FileFlags {
    /// Returns true if the job runs in the current folder.
    pub(crate) fn is_here(&self) -> bool {
        self.here
    }

    /// Returns false if these flags name files or a folder, beside which `--here` is refused.
    pub(crate) fn allows_here(&self) -> bool {
        self.inputs.is_empty() && self.workdir.is_none()
    }

    /// Uses the current folder, unless these flags name files or a folder.
    pub(crate) fn or_here(self) -> Self {
        let here = self.allows_here();
        Self { here, ..self }
    }

    /// Takes out the inputs that differ from job to job.
    pub(crate) fn take_inputs(&mut self, differs: impl Fn(&str) -> bool) -> Vec<String> {
        let taken: Vec<String> = self.inputs.extract_if(.., |path| differs(path)).collect();
        self.stores_all |= !taken.is_empty();
        taken
    }

    /// Returns true if the patterns that jobs have stored matter for these flags.
    pub(crate) fn needs_stored_exclude(&self) -> bool {
        !self.exclude.is_empty() || self.inputs.iter().any(|path| Path::new(path).is_dir())
    }

    /// Returns true if the job brings or keeps files.
    pub(crate) fn has_files(&self) -> bool {
        !self.inputs.is_empty() || !self.outputs.is_empty()
    }

    /// The names of the inputs in the job's folder.
    pub(crate) fn input_names(&self) -> Result<Vec<String>, Failure> {
        self.inputs.iter().map(|path| Ok(Input::of(path)?.name)).collect()
    }

    /// Adds the outputs and the folder to a submission, and checks that the inputs exist.
    pub(crate) fn add_to(&self, job: &mut JobFields) -> Result<(), Failure> {
        self.inputs.iter().try_for_each(|path| Input::of(path).map(drop))?;
        for name in &self.outputs {
            let plain = Some(name.trim_end_matches('/')).filter(|plain| !plain.is_empty()).unwrap_or(name);
            file_store::pattern::expand_braces(plain)
                .map_err(|cause| Failure::usage(format!("--output {name}: {cause}")))?;
            job.outputs.push(check_name("output", plain)?.to_string());
        }
        job.workdir = self.folder()?;
        if self.here && !self.anywhere {
            job.workdir_id = job.workdir.as_deref().and_then(current_folder::id);
        }
        Ok(())
    }

    /// Adds the field `files` to a submission that stands for so many jobs. What does not fit into it is sent to the cluster first.
    pub(crate) async fn add_inputs(
        &self,
        client: &Client,
        job: &mut JobFields,
        jobs: usize,
    ) -> Result<(), Failure> {
        let inputs: Vec<Input> = self.inputs.iter().map(|path| Input::of(path)).collect::<Result<_, _>>()?;
        let is_inline = !self.stores_all && inputs::fit(client, &inputs, job, jobs).await;
        let mut uploads = Uploads::new(Some(client));
        uploads.add_for(jobs, is_inline, inputs, &self.exclude, job).await?;
        job.exclude = exclude::to_store(&self.exclude);
        let sent = uploads.finish().await?;
        self.sent.get_or_init(|| sent.into());
        Ok(())
    }

    /// What [`Self::add_inputs`] has sent.
    pub(crate) fn sent(&self) -> Arc<SentFiles> {
        self.sent.get().cloned().unwrap_or_default()
    }

    /// The absolute path of the job's working folder. Returns `None` if the job gets a folder of its own.
    fn folder(&self) -> Result<Option<String>, Failure> {
        let folder = match &self.workdir {
            Some(folder) => std::path::absolute(folder),
            None if self.here => current_folder::path(),
            None => return Ok(None),
        };
        let folder =
            folder.map_err(|cause| Failure::error(format!("finding the current folder: {cause}")))?;
        match folder.into_os_string().into_string() {
            Ok(folder) => Ok(Some(folder)),
            Err(folder) => {
                Err(Failure::usage(format!("the folder {} is not UTF-8", folder.to_string_lossy())))
            }
        }
    }

    /// A hint about files in the current folder that these texts name but that
    /// are not sent with the job. Returns `None` if there are none.
    pub(crate) fn unsent<'a>(&self, texts: impl Iterator<Item = &'a str>) -> Option<String> {
        if self.workdir.is_some() || self.here {
            return None;
        }
        let words = texts.flat_map(|text| text.split(is_between_names)).take(MAX_WORDS);
        let mut names: Vec<&str> = words
            .filter(|word| !word.is_empty() && !word.starts_with(['/', '-', '~']))
            .filter(|word| fs::metadata(word).is_ok_and(|file| file.is_file()))
            .filter(|word| !self.inputs.iter().any(|input| is_in(word, input)))
            .collect();
        names.sort_unstable();
        names.dedup();
        let first = names.first()?;
        let folder = if self.inputs.is_empty() { "an empty folder" } else { "a folder of its own" };
        Some(format!(
            "the job runs in {folder}, without {}: --input {first} sends it along, --here runs the job in the current folder",
            names.iter().take(MAX_LISTED_NAMES).copied().collect::<Vec<_>>().join(", ")
        ))
    }
}

/// Returns true if a path names this input, or something in it.
fn is_in(path: &str, input: &str) -> bool {
    Path::new(".").join(path).starts_with(Path::new(".").join(input))
}

/// Returns true for characters that separate file names in a script.
fn is_between_names(c: char) -> bool {
    c.is_whitespace() || "'\"`;|&<>(){}[]$=,*?".contains(c)
}

/// Reads a script. Converts UTF-16 to UTF-8 and removes a byte order mark.
pub(crate) fn read_script(path: &Path) -> Result<Vec<u8>, Failure> {
    let failure = |cause: String| Failure::usage(format!("--script {}: {cause}", path.display()));
    let length = fs::metadata(path).map_err(|cause| failure(cause.to_string()))?.len();
    if length > PAYLOAD_BYTES as u64 {
        return Err(failure(format!("has {length} bytes, the limit is {PAYLOAD_BYTES}")));
    }
    let bytes = fs::read(path).map_err(|cause| failure(cause.to_string()))?;
    let text = text_file::decode(&bytes).map_err(|cause| failure(cause.to_string()))?;
    Ok(text.into_owned())
}

/// The name of an input file in the program's folder: the typed path if it
/// is below the current folder, otherwise only the file name.
fn name_in_folder(path: &str) -> Result<&str, Failure> {
    let typed = path.strip_prefix("./").unwrap_or(path);
    if is_file_name(typed) {
        return Ok(typed);
    }
    let last = Path::new(path).file_name().and_then(|name| name.to_str()).unwrap_or_default();
    check_name("input", last)
}

fn check_name<'a>(flag: &str, name: &'a str) -> Result<&'a str, Failure> {
    let name = name.strip_prefix("./").unwrap_or(name);
    // `{//}` stands for the folder of an item.
    let plain = name.replace("//}", "}");
    if is_file_name(&plain) {
        return Ok(name);
    }
    let cause = if plain.len() > FILE_NAME_BYTES {
        format!("has {} bytes, the limit is {FILE_NAME_BYTES}; name a folder above it instead", plain.len())
    } else if plain.contains(char::is_control) {
        "has a control character; name a folder above it instead".to_string()
    } else {
        "must be a path below the program's folder, without / in front and without ..".to_string()
    };
    Err(Failure::usage(format!("--{flag} {name}: {cause}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_keeps_its_name_below_this_folder_and_its_last_word_elsewhere() {
        let names =
            [("data.txt", "data.txt"), ("./a/b c", "a/b c"), ("/etc/hosts", "hosts"), ("../x/y", "y")];
        for (typed, name) in names {
            assert_eq!(name_in_folder(typed).unwrap(), name);
        }
        assert!(name_in_folder("..").is_err() && check_name("output", "/tmp/x").is_err());
        assert_eq!(crate::requests::client::encoded("a/b c%ü"), "a%2Fb%20c%25%C3%BC");
    }

    #[test]
    fn a_refused_name_gets_its_own_cause() {
        let long = format!("out/{}", "a".repeat(FILE_NAME_BYTES));
        for (name, cause) in
            [(&*long, "has 204 bytes"), ("a\tb", "control character"), ("../a", "without ..")]
        {
            assert!(check_name("output", name).unwrap_err().message.contains(cause), "{name}");
        }
    }

    #[test]
    fn a_script_is_read_as_editors_of_windows_save_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("job.sh");
        let units: Vec<u8> = "echo ñ\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&path, [&[0xff, 0xfe], units.as_slice()].concat()).unwrap();
        assert_eq!(read_script(&path).unwrap(), "echo ñ\r\n".as_bytes());
        fs::write(&path, [0xff, 0xfe, 0, 0xd8]).unwrap();
        assert!(read_script(&path).unwrap_err().message.contains("job.sh"));
        fs::write(&path, b"\xffplain").unwrap();
        assert_eq!(read_script(&path).unwrap(), b"\xffplain");
    }
}
