//! Reads the arguments of `docker` as Docker does.

use std::ffi::OsString;

/// The options before the subcommand that take no value, from `docker --help`.
const GLOBAL_SWITCHES: [&str; 8] =
    ["-D", "-h", "-v", "--debug", "--help", "--tls", "--tlsverify", "--version"];
/// The same from `docker run --help`. All others take one, also those that the help leaves out, such as `--net`.
const RUN_SWITCHES: [&str; 20] = [
    "-d",
    "-i",
    "-P",
    "-q",
    "-t",
    "--detach",
    "--disable-content-trust",
    "--help",
    "--init",
    "--interactive",
    "--no-healthcheck",
    "--oom-kill-disable",
    "--privileged",
    "--publish-all",
    "--quiet",
    "--read-only",
    "--rm",
    "--sig-proxy",
    "--tty",
    "--use-api-socket",
];
/// The values that turn a switch off.
const OFF: [&str; 6] = ["0", "f", "F", "false", "False", "FALSE"];

/// A `docker run` that waits for its container.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AttachedRun {
    /// Number of the arguments before the subcommand.
    pub(super) global_count: usize,
    /// Position of the first argument after `run`.
    pub(super) options_at: usize,
    pub(super) has_memory: bool,
    pub(super) has_memory_swap: bool,
    /// It has `--rm`.
    pub(super) is_temporary: bool,
}

impl AttachedRun {
    /// Returns `None` for any other call.
    pub(super) fn parse(args: &[OsString]) -> Option<Self> {
        let global_count = read_options(args, &GLOBAL_SWITCHES).count;
        let options_at = match &args[global_count..] {
            [first, ..] if first == "run" => global_count + 1,
            [first, second, ..] if first == "container" && second == "run" => global_count + 2,
            _ => return None,
        };
        let mut run = Self { global_count, options_at, ..Self::default() };
        let mut is_detached = false;
        for GivenOption { name, is_on } in read_options(&args[options_at..], &RUN_SWITCHES).given {
            match name.as_str() {
                "-d" | "--detach" => is_detached = is_on,
                "-m" | "--memory" => run.has_memory = true,
                "--memory-swap" => run.has_memory_swap = true,
                "--rm" => run.is_temporary = is_on,
                "--help" if is_on => return None,
                _ => {}
            }
        }
        (!is_detached).then_some(run)
    }
}

struct GivenOption {
    /// With its dashes.
    name: String,
    /// False for a switch that is turned off, as by `--rm=false`.
    is_on: bool,
}

#[derive(Default)]
struct Options {
    given: Vec<GivenOption>,
    /// Number of the arguments that they take up.
    count: usize,
}

/// Reads options up to the first argument that is none: the subcommand, or the image.
fn read_options(args: &[OsString], switches: &[&str]) -> Options {
    let mut options = Options::default();
    while let Some(word) = args.get(options.count) {
        let word = word.to_string_lossy();
        if !word.starts_with('-') || word == "-" {
            break;
        }
        options.count += 1;
        if word == "--" {
            break;
        }
        let takes_next = if word.starts_with("--") {
            read_long(&word, switches, &mut options.given)
        } else {
            read_short(&word[1..], switches, &mut options.given)
        };
        if takes_next && options.count < args.len() {
            options.count += 1;
        }
    }
    options
}

/// Returns true if the next argument is the option's value.
fn read_long(word: &str, switches: &[&str], given: &mut Vec<GivenOption>) -> bool {
    if let Some((name, value)) = word.split_once('=') {
        given.push(GivenOption { name: name.to_owned(), is_on: !OFF.contains(&value) });
        return false;
    }
    given.push(GivenOption { name: word.to_owned(), is_on: true });
    !switches.contains(&word)
}

/// The same for letters after one dash, as in `-itm1g`. The first that is no switch has the rest as its value.
fn read_short(letters: &str, switches: &[&str], given: &mut Vec<GivenOption>) -> bool {
    let mut rest = letters.chars();
    while let Some(letter) = rest.next() {
        let name = format!("-{letter}");
        if let Some(value) = rest.as_str().strip_prefix('=') {
            given.push(GivenOption { name, is_on: !OFF.contains(&value) });
            return false;
        }
        let is_switch = switches.contains(&name.as_str());
        given.push(GivenOption { name, is_on: true });
        if !is_switch {
            return rest.as_str().is_empty();
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Option<AttachedRun> {
        AttachedRun::parse(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn only_a_run_that_waits_for_its_container_counts() {
        for (line, global_count, options_at) in [
            ("run image", 0, 1),
            ("container run image", 0, 2),
            ("-H run --tls -D --context=a -lwarn run image", 6, 7),
            ("--config ps container run image", 2, 4),
            ("run image -d", 0, 1),
            ("run --rm -it image ls --detach --help", 0, 1),
            ("run -- image -d", 0, 1),
            ("run -e -d --name --detach -ite -d image", 0, 1),
            ("run -vdata:/d -udavid --detach-keys d image", 0, 1),
            ("run -d --detach=false image", 0, 1),
            ("run -itd=0 image", 0, 1),
            ("run --name", 0, 1),
        ] {
            let run = parsed(line).expect(line);
            assert_eq!((run.global_count, run.options_at), (global_count, options_at), "{line}");
        }
        for line in [
            "run -d image",
            "run -dit image",
            "run -itde A=1 image",
            "run --net host --rm -p80:80 --detach image",
            "container run --detach=true image",
            "run --help",
            "compose run service",
            "exec run ls",
            "container ls run",
            "--context run ps",
            "-H",
        ] {
            assert_eq!(parsed(line), None, "{line}");
        }
    }

    #[test]
    fn only_options_before_the_image_set_memory_or_removal() {
        for (options, expected) in [
            ("-m 1g", [true, false, false]),
            ("-itm1g --rm", [true, false, true]),
            ("--memory=1g --memory-swap -1", [true, true, false]),
            ("--memory-reservation 1g --rm --rm=false", [false; 3]),
            ("-e -m --entrypoint --rm", [false; 3]),
        ] {
            let run = parsed(&format!("run {options} image python -m venv --rm")).unwrap();
            assert_eq!([run.has_memory, run.has_memory_swap, run.is_temporary], expected, "{options}");
        }
    }
}
