//! Decides whether standard input belongs to this command. In a loop or a script, a command shares standard input with the shell
//! around it, and must not read the rest of a list or of the script.

use std::fs;
use std::io::{IsTerminal as _, Read as _, Seek as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use nix::sys::stat::{SFlag, fstat};
use protocol::limits::PAYLOAD_BYTES;

use crate::terminal::exit::Failure;
use crate::terminal::{notes, output};

/// Time without input after which the user is told what the command waits for.
const HINT_AFTER: Duration = Duration::from_secs(2);
/// Programs that start another program and leave their standard input to it. For these, their own parent is checked.
const WRAPPERS: [&str; 8] = ["timeout", "time", "sudo", "doas", "strace", "ltrace", "flock", "runuser"];
/// Most bytes of a pipe that a job gets as its standard input. They are saved first, and a pipe may never end.
const PIPE_BYTES: u64 = 1 << 30;
/// Most parent processes that are checked.
const ANCESTORS: usize = 16;

/// The origin of standard input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A terminal, `/dev/null` or a closed descriptor: no input for a job.
    Nothing,
    /// Input for this command only.
    Own,
    /// Input that the calling program reads too.
    Shared,
}

/// Finds out whether standard input belongs to this command.
pub(crate) fn source() -> Source {
    let Ok(input) = std::io::stdin().as_fd().try_clone_to_owned() else { return Source::Nothing };
    let Ok(stat) = fstat(&input) else { return Source::Nothing };
    match SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT {
        // All processes that share an open file share its position. At position 0, no process has read from it.
        SFlag::S_IFREG => match fs::File::from(input).stream_position() {
            Ok(0) => Source::Own,
            _ => Source::Shared,
        },
        SFlag::S_IFIFO | SFlag::S_IFSOCK
            if is_read_by_caller(Path::new("/proc"), (stat.st_dev, stat.st_ino)) =>
        {
            Source::Shared
        }
        SFlag::S_IFIFO | SFlag::S_IFSOCK => Source::Own,
        _ => Source::Nothing,
    }
}

/// Whether standard input has bytes that nobody has read yet.
pub(crate) fn has_unread() -> bool {
    rustix::io::ioctl_fionread(std::io::stdin()).is_ok_and(|bytes| bytes > 0)
}

/// Returns true if the calling program has this pipe as its standard input. Only descriptor 0 is checked, because a shell that
/// has just created a pipe may hold it for a moment under another number.
fn is_read_by_caller(proc: &Path, pipe: (u64, u64)) -> bool {
    let mut pid = std::os::unix::process::parent_id().to_string();
    for _ in 0..ANCESTORS {
        let process_dir = proc.join(&pid);
        let name = fs::read_to_string(process_dir.join("comm")).unwrap_or_default();
        if !WRAPPERS.contains(&name.trim()) {
            // A process that cannot be inspected belongs to another user, so it is assumed to read something else.
            return fs::metadata(process_dir.join("fd/0"))
                .is_ok_and(|input| (input.dev(), input.ino()) == pipe);
        }
        let Some(parent) = parent_of(&process_dir) else { return false };
        pid = parent;
    }
    false
}

fn parent_of(process: &Path) -> Option<String> {
    let status = fs::read_to_string(process.join("status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:")).map(|pid| pid.trim().to_owned())
}

/// Reads standard input to its end. Fails if it is longer than a payload may be.
pub(crate) async fn read(what: &str) -> Result<Vec<u8>, Failure> {
    let bytes = read_beginning(what).await?;
    if bytes.len() > PAYLOAD_BYTES {
        return Err(Failure::usage(format!(
            "reading {what}: standard input is over the limit of {PAYLOAD_BYTES} bytes\n\
             keep larger data in a file: --input sends it along, --here runs the job in the current folder"
        )));
    }
    Ok(bytes)
}

/// Returns true if standard input is a file of which nothing has been read.
pub(crate) fn is_whole_file() -> bool {
    let input = std::io::stdin().as_fd().try_clone_to_owned().map(fs::File::from);
    input.is_ok_and(|mut input| {
        input.metadata().is_ok_and(|found| found.is_file()) && input.stream_position().is_ok_and(|at| at == 0)
    })
}

/// All of standard input as a file, after `beginning` was read: the file that it is, or a temporary one.
pub(crate) async fn as_file(beginning: Vec<u8>, is_whole_file: bool) -> Result<fs::File, Failure> {
    let save = move || {
        let mut input = fs::File::from(std::io::stdin().as_fd().try_clone_to_owned()?);
        if is_whole_file {
            input.seek(std::io::SeekFrom::End(0))?;
            return Ok(Some(input));
        }
        let mut file = tempfile::tempfile()?;
        let bytes = std::io::copy(
            &mut beginning.as_slice().chain(std::io::stdin().lock()).take(PIPE_BYTES + 1),
            &mut file,
        )?;
        Ok::<_, std::io::Error>((bytes <= PIPE_BYTES).then_some(file))
    };
    let saved = tokio::task::spawn_blocking(save).await.unwrap_or_else(|cause| Err(cause.into()));
    saved.map_err(|cause| Failure::error(format!("saving standard input in {}: {cause}", std::env::temp_dir().display())))?.ok_or_else(|| {
        Failure::usage(format!("standard input from a pipe is over the limit of {}; from a file it may have any size: < FILE", output::size(PIPE_BYTES)))
    })
}

/// Reads standard input to its end, or one byte more than a payload may have.
pub(crate) async fn read_beginning(what: &str) -> Result<Vec<u8>, Failure> {
    read_up_to(what, PAYLOAD_BYTES as u64).await
}

/// Reads standard input to its end, or to one byte more than `max`.
pub(crate) async fn read_up_to(what: &str, max: u64) -> Result<Vec<u8>, Failure> {
    if std::io::stdin().is_terminal() {
        output::print_notice(&format!("reading {what} from the terminal; end it with Ctrl-D"));
    }
    let mut reading = tokio::task::spawn_blocking(move || {
        let mut bytes = Vec::new();
        std::io::stdin().lock().take(max + 1).read_to_end(&mut bytes).map(|_| bytes)
    });
    let read = match tokio::time::timeout(HINT_AFTER, &mut reading).await {
        Ok(read) => read,
        Err(_) => {
            notes::print(&format!("reading {what} from standard input until it ends (</dev/null for none)"));
            reading.await
        }
    };
    let failure = |cause: String| Failure::error(format!("reading standard input: {cause}"));
    read.map_err(|cause| failure(cause.to_string()))?.map_err(|cause| failure(cause.to_string()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn whoever_called_a_wrapper_is_asked_for_the_pipe() {
        let root = tempfile::tempdir().unwrap();
        let process = |pid: &str, name: &str, parent: &str, input: &str| {
            let folder = root.path().join(pid);
            fs::create_dir_all(folder.join("fd")).unwrap();
            fs::write(folder.join("comm"), format!("{name}\n")).unwrap();
            fs::write(folder.join("status"), format!("Name:\t{name}\nPPid:\t{parent}\n")).unwrap();
            fs::write(root.path().join(input), "").unwrap();
            symlink(root.path().join(input), folder.join("fd/0")).unwrap();
        };
        let me = std::os::unix::process::parent_id().to_string();
        process(&me, "timeout", "7", "pipe");
        process("7", "bash", "1", "terminal");
        let pipe_id = |name: &str| {
            let file = fs::metadata(root.path().join(name)).unwrap();
            (file.dev(), file.ino())
        };
        assert!(!is_read_by_caller(root.path(), pipe_id("pipe")), "`echo … | timeout 5 understudy …`");
        assert!(
            is_read_by_caller(root.path(), pipe_id("terminal")),
            "`… | while read …; do timeout 5 understudy …`"
        );
    }
}
