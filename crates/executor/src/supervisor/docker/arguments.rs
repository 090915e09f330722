//! Reads the arguments of `docker` as Docker does.

use std::ffi::OsString;

use super::is_link;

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
/// The prefixes of Docker's sizes. Each is 1024 times the one before.
const SIZE_PREFIXES: [&str; 6] = ["", "k", "m", "g", "t", "p"];

/// The subcommand of a call. `container run` counts as `run`.
pub(super) struct Subcommand<'a> {
    pub(super) name: &'a str,
    /// Number of the arguments before it.
    global_count: usize,
    /// Position of the first argument after it.
    pub(super) options_at: usize,
}

impl<'a> Subcommand<'a> {
    pub(super) fn find(args: &'a [OsString]) -> Option<Self> {
        let global_count = read_options(args, &GLOBAL_SWITCHES).count;
        let at = if args.get(global_count)? == "container" { global_count + 1 } else { global_count };
        Some(Self { name: args.get(at)?.to_str()?, global_count, options_at: at + 1 })
    }
}

/// A `docker run` that waits for its container.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AttachedRun {
    /// Number of the arguments before the subcommand.
    pub(super) global_count: usize,
    /// Position of the first argument after `run`.
    pub(super) options_at: usize,
    has_memory: bool,
    pub(super) memory_swap: Option<String>,
    memory_reservation: Option<String>,
    /// It has `--rm`.
    pub(super) is_temporary: bool,
}

impl AttachedRun {
    /// Returns `None` for any other call.
    pub(super) fn parse(args: &[OsString]) -> Option<Self> {
        let Subcommand { global_count, options_at, .. } =
            Subcommand::find(args).filter(|found| found.name == "run")?;
        let mut run = Self { global_count, options_at, ..Self::default() };
        let mut is_detached = false;
        for option in read_options(&args[options_at..], &RUN_SWITCHES).given {
            match option.name.as_str() {
                "-d" | "--detach" => is_detached = option.is_on(),
                "-m" | "--memory" => run.has_memory = true,
                "--memory-swap" => run.memory_swap = option.value,
                "--memory-reservation" => run.memory_reservation = option.value,
                "--rm" => run.is_temporary = option.is_on(),
                "--help" if option.is_on() => return None,
                _ => {}
            }
        }
        (!is_detached).then_some(run)
    }

    /// False if the call has its own memory limit, or options with which Docker would refuse this one.
    pub(super) fn accepts_limit(&self, bytes: u64) -> bool {
        let limit = bytes as f64;
        let fits_reservation = |text| size(text).is_some_and(|reserved| reserved <= limit);
        let fits_swap = |text| text == "-1" || size(text).is_some_and(|total| total >= limit);
        !self.has_memory
            && self.memory_reservation.as_deref().is_none_or(fits_reservation)
            && self.memory_swap.as_deref().is_none_or(fits_swap)
    }
}

/// The bytes of a size such as `1.5g` or `300MiB`.
#[expect(clippy::float_arithmetic, reason = "Docker reads sizes as floating-point numbers too")]
fn size(text: &str) -> Option<f64> {
    let text = text.to_ascii_lowercase();
    let number = text.trim_end_matches(char::is_alphabetic);
    let prefix = text[number.len()..].trim_end_matches(['i', 'b']);
    let power = SIZE_PREFIXES.iter().position(|known| *known == prefix)?;
    Some(number.trim_end().parse::<f64>().ok()? * (1u64 << (10 * power)) as f64)
}

/// Lets `run` and `create` mount the real program where they name the link, as in `-v $(which docker):/bin/docker`.
pub(super) fn mount_real_program(args: &mut [OsString], program: &str) {
    let Some(Subcommand { name: "run" | "create", options_at, .. }) = Subcommand::find(args) else { return };
    let args = &mut args[options_at..];
    for option in read_options(args, &RUN_SWITCHES).given {
        let Some(value) = &option.value else { continue };
        let replaced = match option.name.as_str() {
            "-v" | "--volume" => match value.split_once(':') {
                Some((source, rest)) if is_link(source) => format!("{program}:{rest}"),
                _ => continue,
            },
            "--mount" => with_real_source(value, program),
            _ => continue,
        };
        if let Some(start) = args[option.value_at].to_str().and_then(|word| word.strip_suffix(value)) {
            args[option.value_at] = format!("{start}{replaced}").into();
        }
    }
}

fn with_real_source(mount: &str, program: &str) -> String {
    let mut fields = Vec::new();
    for field in mount.split(',') {
        match field.split_once('=') {
            Some((key @ ("source" | "src"), path)) if is_link(path) => {
                fields.push(format!("{key}={program}"))
            }
            _ => fields.push(field.to_owned()),
        }
    }
    fields.join(",")
}

struct GivenOption {
    /// With its dashes.
    name: String,
    value: Option<String>,
    /// Position of the argument that ends with the value.
    value_at: usize,
}

impl GivenOption {
    /// False for a switch that is turned off, as by `--rm=false`.
    fn is_on(&self) -> bool {
        !self.value.as_deref().is_some_and(|value| OFF.contains(&value))
    }
}

#[derive(Default)]
struct Options {
    given: Vec<GivenOption>,
    /// Number of the arguments that they take up.
    count: usize,
}

impl Options {
    /// Adds an option of the last argument that was counted.
    fn add(&mut self, name: &str, value: Option<&str>) {
        self.given.push(GivenOption {
            name: name.into(),
            value: value.map(String::from),
            value_at: self.count - 1,
        });
    }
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
        let unfinished = if word.starts_with("--") {
            read_long(&word, switches, &mut options)
        } else {
            read_short(&word[1..], switches, &mut options)
        };
        if let Some(name) = unfinished
            && let Some(value) = args.get(options.count)
        {
            options.count += 1;
            options.add(&name, Some(&value.to_string_lossy()));
        }
    }
    options
}

/// Returns the option's name if the next argument is its value.
fn read_long(word: &str, switches: &[&str], options: &mut Options) -> Option<String> {
    match word.split_once('=') {
        Some((name, value)) => options.add(name, Some(value)),
        None if switches.contains(&word) => options.add(word, None),
        None => return Some(word.to_owned()),
    }
    None
}

/// The same for letters after one dash, as in `-itm1g`. The first that is no switch has the rest as its value.
fn read_short(letters: &str, switches: &[&str], options: &mut Options) -> Option<String> {
    let mut letters = letters.chars();
    while let Some(letter) = letters.next() {
        let name = format!("-{letter}");
        let rest = letters.as_str();
        if switches.contains(&name.as_str()) && !rest.starts_with('=') {
            options.add(&name, None);
            continue;
        }
        if rest.is_empty() {
            return Some(name);
        }
        options.add(&name, Some(rest.strip_prefix('=').unwrap_or(rest)));
        break;
    }
    None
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
            assert_eq!([run.has_memory, run.memory_swap.is_some(), run.is_temporary], expected, "{options}");
        }
    }

    #[test]
    fn no_limit_is_added_that_docker_would_refuse() {
        for (options, expected) in [
            ("--memory-reservation 200m", true),
            ("--memory-reservation=0.1GiB --memory-swap 1G", true),
            ("--memory-swap -1", true),
            ("--memory-reservation 300m", false),
            ("--memory-reservation=209715201", false),
            ("--memory-swap 100mb", false),
            ("--memory-swap much", false),
        ] {
            let run = parsed(&format!("run {options} image")).unwrap();
            assert_eq!(run.accepts_limit(200 << 20), expected, "{options}");
        }
    }

    #[test]
    fn the_link_is_replaced_only_as_the_source_of_a_mount() {
        // `@` is replaced, and `%` stays.
        for line in [
            "run -d -v @:/d -itv@:%:ro -v=@:/d --volume @:/d --volume=@:/d -v % -e A=% image -v %:/d",
            "-H a container create --mount type=bind,src=@,dst=% --mount=source=@,target=/d -v /a/docker:/d image",
            "exec -v %:/d",
        ] {
            let link = "/data/docker-link/docker";
            let words = |source| {
                line.replace('@', source)
                    .replace('%', link)
                    .split(' ')
                    .map(OsString::from)
                    .collect::<Vec<_>>()
            };
            let mut args = words(link);
            mount_real_program(&mut args, "/bin/docker");
            assert_eq!(args, words("/bin/docker"));
        }
    }
}
