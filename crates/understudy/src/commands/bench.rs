//! `bench`: executes the load generator, which is a program of its own.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use crate::exit::{Failure, Outcome};

const PROGRAM: &str = "understudy-bench";

/// Replaces this process by the load generator, which starts its nodes with this program. Returns only if that fails.
pub(crate) fn run() -> Outcome {
    let own = std::env::current_exe().map_err(|error| Failure::error(format!("bench: {error}")))?;
    let mut command = Command::new(bench_flags::find_program(PROGRAM));
    let error = command.arg("--program").arg(own).args(own_words(std::env::args_os())).exec();
    Err(Failure::error(match error.kind() {
        ErrorKind::NotFound => format!(
            "bench needs the program {PROGRAM} beside this one or in PATH: `cargo install --path crates/bench --locked` in the \
             source folder installs it"
        ),
        _ => format!("starting {PROGRAM}: {error}"),
    }))
}

/// The words after `understudy bench` of a valid command line, without the global flags, which have no effect here.
fn own_words(mut words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut own = Vec::new();
    while let Some(word) = words.next() {
        match word.to_string_lossy().split_inclusive('=').next() {
            Some("--server" | "--token-file") => drop(words.next()),
            Some("--server=" | "--token-file=" | "--json") => {}
            _ => own.push(word),
        }
    }
    own.into_iter().skip(2).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn global_flags_are_left_out_wherever_they_stand() {
        let typed =
            "understudy --token-file bench bench --json http --server=http://a:1 --scratch bench --runs=1";
        let own = own_words(typed.split(' ').map(OsString::from));
        assert_eq!(own, ["http", "--scratch", "bench", "--runs=1"]);
    }
}
