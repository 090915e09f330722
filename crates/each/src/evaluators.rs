//! Programs that run text as code: a placeholder in such text cannot become a variable, because they would run what it holds.

use super::shell::Refusal;

/// How a program gets its code.
struct Evaluator {
    names: &'static [&'static str],
    /// Letters of options that are followed by code.
    code_options: &'static str,
    /// Letters of options with which the code comes from elsewhere, such as a file.
    source_options: &'static str,
    /// Letters of options that are followed by another value.
    value_options: &'static str,
    /// The first operand that is code. `None`: it is the name of a file.
    first_code: Option<usize>,
    /// Without code among its arguments, it reads some from standard input.
    reads_input: bool,
    /// Only as the command itself, because the name is an ordinary word, too.
    is_first: bool,
}

const PLAIN: Evaluator = Evaluator {
    names: &[],
    code_options: "",
    source_options: "",
    value_options: "",
    first_code: None,
    reads_input: true,
    is_first: false,
};

const EVALUATORS: [Evaluator; 9] = [
    Evaluator {
        names: &["sh", "bash", "dash", "ash", "zsh", "ksh", "mksh", "fish", "busybox", "su", "runuser"],
        code_options: "c",
        value_options: "oO",
        ..PLAIN
    },
    Evaluator {
        names: &["python", "python3", "pypy3", "pypy", "ipython"],
        code_options: "c",
        source_options: "m",
        value_options: "WX",
        ..PLAIN
    },
    Evaluator {
        names: &[
            "perl",
            "ruby",
            "node",
            "nodejs",
            "deno",
            "lua",
            "luajit",
            "R",
            "Rscript",
            "julia",
            "osascript",
            "gnuplot",
        ],
        code_options: "eEp",
        value_options: "IMmr",
        ..PLAIN
    },
    Evaluator { names: &["php"], code_options: "r", source_options: "f", ..PLAIN },
    Evaluator {
        names: &["psql", "mysql", "mariadb", "sqlite3", "tclsh", "expect"],
        code_options: "ce",
        first_code: Some(1),
        ..PLAIN
    },
    Evaluator {
        names: &["awk", "gawk", "mawk", "nawk"],
        source_options: "f",
        value_options: "vF",
        first_code: Some(0),
        reads_input: false,
        ..PLAIN
    },
    Evaluator {
        names: &["sed", "gsed"],
        code_options: "e",
        source_options: "f",
        first_code: Some(0),
        reads_input: false,
        ..PLAIN
    },
    Evaluator {
        names: &["ssh", "rsh"],
        value_options: "bcDEeFIiJLlmOopQRSWw",
        first_code: Some(1),
        is_first: true,
        ..PLAIN
    },
    Evaluator {
        names: &["eval", "trap", "watch", "parallel", "at", "batch"],
        value_options: "fn",
        first_code: Some(0),
        is_first: true,
        ..PLAIN
    },
];

/// A program that a variable or a substitution names.
const UNKNOWN: Evaluator = Evaluator { code_options: "ce", reads_input: false, ..PLAIN };

/// Commands that bash has and a POSIX shell has not.
const BASH_COMMANDS: [&str; 11] = [
    "[[",
    "source",
    "function",
    "declare",
    "typeset",
    "let",
    "mapfile",
    "readarray",
    "shopt",
    "pushd",
    "popd",
];
/// Long options that are followed by code, whatever the program.
const LONG_CODE_OPTIONS: [&str; 7] =
    ["--eval", "--exec", "--execute", "--expression", "--command", "--python-expr", "--print"];
/// Commands of bash that read an index, and run commands in it, where the name of a variable is expected.
const NAMING: [&str; 9] =
    ["unset", "read", "declare", "typeset", "local", "export", "readonly", "mapfile", "readarray"];
/// Operators that let bash compute with words.
const COMPUTING: [&str; 8] = ["-eq", "-ne", "-lt", "-le", "-gt", "-ge", "-v", "-R"];
/// Words before a command.
const KEYWORDS: [&str; 12] =
    ["if", "then", "elif", "else", "while", "until", "do", "{", "!", "time", "in", "coproc"];
/// Commands that start the command among their arguments.
const WRAPPERS: [&str; 13] = [
    "sudo", "doas", "env", "exec", "command", "builtin", "nohup", "nice", "ionice", "timeout", "setsid",
    "stdbuf", "xargs",
];

/// The words of one command, without quotes.
#[derive(Debug, Default)]
pub(super) struct SimpleCommand {
    words: Vec<String>,
    /// What comes in by the next word, if that is no argument.
    next: Option<Redirection>,
    /// A placeholder stands in what the command reads.
    has_marked_input: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Redirection {
    File,
    Text,
}

impl SimpleCommand {
    /// Stands for a placeholder in a word.
    pub(super) const MARK: char = '\u{1}';

    /// Adds a word.
    pub(super) fn push(&mut self, word: String) {
        match self.next.take() {
            Some(Redirection::File) => {}
            Some(Redirection::Text) => self.has_marked_input |= word.contains(Self::MARK),
            None if self.words.is_empty() && KEYWORDS.contains(&word.as_str()) => {}
            None if word == "{" && self.words.first().is_some_and(|first| first == "function") => {
                self.words.clear()
            }
            None => self.words.push(word),
        }
    }

    /// The next word is a file, or with `is_text` the input itself. A number directly before it names a descriptor.
    pub(super) fn redirect(&mut self, is_text: bool, follows_number: bool) {
        if follows_number
            && self.words.last().is_some_and(|word| word.bytes().all(|byte| byte.is_ascii_digit()))
        {
            self.words.pop();
        }
        self.next = Some(if is_text { Redirection::Text } else { Redirection::File });
    }

    /// The command that reads what this one prints.
    pub(super) fn piped(&self) -> Self {
        let is_marked = self.has_marked_input || self.words.iter().any(|word| word.contains(Self::MARK));
        Self { has_marked_input: is_marked, ..Self::default() }
    }

    /// Whether it is `set -o pipefail`, also with other options.
    pub(super) fn sets_pipefail(&self) -> bool {
        let is_set = |pair: &[String]| pair[0].starts_with('-') && pair[1] == "pipefail";
        self.words.first().is_some_and(|first| first == "set") && self.words.windows(2).any(is_set)
    }

    /// What only bash understands in it.
    pub(super) fn of_bash(&self) -> Option<&'static str> {
        let (name, arguments) = self.words.split_first()?;
        match name.as_str() {
            "[" | "test" => arguments.iter().any(|word| word == "==").then_some("== in a test"),
            "echo" => arguments.first().is_some_and(|word| word == "-e").then_some("echo -e"),
            _ => BASH_COMMANDS.into_iter().find(|command| command == name),
        }
    }

    /// The program that runs what it reads, if it is one.
    pub(super) fn reads_code(&self) -> Option<&str> {
        self.evaluators()
            .find(|(_, evaluator, arguments)| evaluator.reads_input && !evaluator.has_code(arguments))
            .map(|found| found.0)
    }

    /// Why its placeholders cannot be variables.
    pub(super) fn refusal(&self) -> Option<Refusal> {
        if self.has_marked_input
            && let Some(name) = self.reads_code()
        {
            return Some(Refusal::Code(name.to_string()));
        }
        let is_marked = |word: &String| word.contains(Self::MARK);
        if !self.words.iter().any(is_marked) {
            return None;
        }
        let runs = self.evaluators().find(|(_, evaluator, arguments)| evaluator.is_code_marked(arguments));
        let follows_option =
            self.words.windows(2).find(|pair| LONG_CODE_OPTIONS.contains(&&*pair[0]) && is_marked(&pair[1]));
        if let Some(name) = runs.map(|found| found.0).or(follows_option.map(|pair| pair[0].as_str())) {
            return Some(Refusal::Code(name.to_string()));
        }
        let name = self.words[0].as_str();
        let is_name = |word: &String| {
            let name = word.split('=').next().unwrap_or_default();
            name.starts_with(['$', Self::MARK]) && name.contains(Self::MARK)
        };
        let names_variable = NAMING.contains(&name) && self.words.iter().any(is_name);
        let computes = matches!(name, "[[" | "test" | "[")
            && self.words.iter().any(|word| COMPUTING.contains(&word.as_str()));
        let is_integer = NAMING.contains(&name)
            && self.words.iter().any(|word| word.starts_with('-') && word.contains('i'));
        let printed_to = name == "printf" && self.words.get(1).is_some_and(|word| word.starts_with("-v"));
        (name == "let" || names_variable || computes || is_integer || printed_to)
            .then_some(Refusal::Arithmetic)
    }

    /// The program that it starts.
    pub(super) fn program(&self) -> Option<&String> {
        self.words.get(self.prefix())
    }

    /// How many words stand before the program: variables, and commands that only start it.
    fn prefix(&self) -> usize {
        let is_before_command = |word: &String| {
            WRAPPERS.contains(&name_of(word))
                || word.starts_with('-')
                || word.contains('=')
                || word.starts_with(|c: char| c.is_ascii_digit())
        };
        self.words.iter().take_while(|word| is_before_command(word)).count()
    }

    /// The programs among the words that run text, with their arguments.
    fn evaluators(&self) -> impl Iterator<Item = (&str, &'static Evaluator, &[String])> {
        let prefix = self.prefix();
        self.words.iter().enumerate().filter_map(move |(at, word)| {
            let (name, arguments, is_command) = (name_of(word), &self.words[at + 1..], at <= prefix);
            let evaluator = match name.strip_prefix(['$', '?']) {
                Some(variable) => of_variable(variable, arguments, is_command)?,
                None => named(name).or_else(|| with_version(name, is_command))?,
            };
            (!evaluator.is_first || is_command).then_some((name, evaluator, arguments))
        })
    }
}

fn named(name: &str) -> Option<&'static Evaluator> {
    EVALUATORS.iter().find(|evaluator| evaluator.names.contains(&name))
}

/// The program of a name such as `python3.11`, `python3.13t` or `bash-5.2`.
fn with_version(name: &str, is_command: bool) -> Option<&'static Evaluator> {
    let (base, version) = name.split_at(name.find(|c: char| c.is_ascii_digit())?);
    let is_version =
        version.trim_end_matches(['t', 'd', 'm']).chars().all(|c| c.is_ascii_digit() || c == '.');
    // As arguments, `R1` and `node2` are a sample and a host.
    let is_program = is_command || version.contains('.') || base == "python";
    named(base.trim_end_matches('-')).filter(|_| is_version && is_program)
}

/// The program that a variable such as `$PYTHON` or `${AWK:-awk}` stands for. A substitution has no name.
fn of_variable(variable: &str, arguments: &[String], is_command: bool) -> Option<&'static Evaluator> {
    let name = variable.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()?.to_lowercase();
    let program =
        ["_bin", "_exe", "_cmd", "_path"].iter().fold(&*name, |name, end| name.trim_end_matches(end));
    let known = match program {
        "py" => named("python"),
        "shell" => named("sh"),
        // Jobs have variables with the names of nodes and batches.
        "node" | "batch" if !is_command => None,
        _ => named(program).or_else(|| with_version(program, is_command)),
    };
    // `$CC -c {}` compiles a file, so only text with more than a path in it counts as code.
    let is_code = |argument: &Argument<'_>| match argument {
        Argument::Code(code) => code.contains(SimpleCommand::MARK) && code.contains([' ', '(', ';', '\n']),
        _ => false,
    };
    known.or_else(|| (is_command && UNKNOWN.read(arguments).iter().any(is_code)).then_some(&UNKNOWN))
}

/// The name of a program without its folder.
fn name_of(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or(word)
}

/// An argument as a program reads it.
enum Argument<'a> {
    Code(&'a str),
    /// The code comes from elsewhere.
    Source,
    Operand(&'a str),
}

impl Evaluator {
    /// Code, sources and operands among the arguments.
    fn read<'a>(&self, arguments: &'a [String]) -> Vec<Argument<'a>> {
        let (mut read, mut words) = (Vec::new(), arguments.iter());
        while let Some(word) = words.next() {
            let options = word.strip_prefix('-').filter(|rest| !rest.is_empty() && !rest.starts_with('-'));
            let Some(options) = options else {
                if !word.starts_with("--") && word != "-" {
                    read.push(Argument::Operand(word));
                }
                continue;
            };
            let among = |letters: &str| options.chars().position(|c| letters.contains(c));
            if let Some(at) = among(self.code_options) {
                let attached = &options[at + 1..];
                // `-c` may stand among others (`-lc`), or have the code attached (`-e's/a/b/'`).
                let code = if attached.contains(SimpleCommand::MARK) {
                    Some(attached)
                } else {
                    words.next().map(String::as_str)
                };
                read.push(Argument::Code(code.unwrap_or_default()));
            } else if among(self.source_options).is_some() {
                read.push(Argument::Source);
                words.next();
            } else if options.len() == 1 && among(self.value_options).is_some() {
                words.next();
            }
        }
        read
    }

    /// Returns true if the arguments name the code, so that it is not read from standard input.
    fn has_code(&self, arguments: &[String]) -> bool {
        let needed = self.first_code.unwrap_or(0);
        let read = self.read(arguments);
        let operands = read.iter().filter(|argument| matches!(argument, Argument::Operand(_))).count();
        operands > needed || operands < read.len()
    }

    /// Returns true if a placeholder stands in the code.
    fn is_code_marked(&self, arguments: &[String]) -> bool {
        let read = self.read(arguments);
        let is_given = read.iter().any(|argument| !matches!(argument, Argument::Operand(_)));
        let is_marked = |text: &str| text.contains(SimpleCommand::MARK);
        let operands = read.iter().filter_map(|argument| match argument {
            Argument::Operand(text) => Some(*text),
            _ => None,
        });
        let among_operands = self.first_code.filter(|_| !is_given);
        // Of `sed` and `awk` only the first operand is code; `ssh` and `eval` join all.
        let count = if self.reads_input { usize::MAX } else { 1 };
        read.iter().any(|argument| matches!(argument, Argument::Code(code) if is_marked(code)))
            || among_operands.is_some_and(|first| operands.skip(first).take(count).any(is_marked))
    }
}
