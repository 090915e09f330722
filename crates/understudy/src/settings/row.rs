//! The description of one setting: its key in the file, its flag and variable, its help, its default and its check.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, ArgMatches, value_parser};
use client_cli::exit::Failure;
use figment::value::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::types::Shown;

/// The settings of a program. [`rows!`] defines them.
pub(crate) trait Table {
    /// The rows, in the order of `config show`.
    fn rows() -> Vec<&'static Row>;
}

/// Defines a [`Table`], and a static [`Setting`] for each of its rows. The first paragraph of a row's comment is
/// the help of its flag, and the manual has the whole comment. A row that is only a name is one that another
/// table defines.
macro_rules! rows {
    (@row [] $name:ident) => {};
    (@row [$($help:literal)*] $name:ident: $type:ty = $setting:expr) => {
        pub(super) static $name: std::sync::LazyLock<$crate::settings::row::Setting<$type>> =
            std::sync::LazyLock::new(|| $setting.help(concat!($($help, "\n"),*)));
    };
    (table $table:ident; $($(#[doc = $help:literal])* $name:ident $(: $type:ty = $setting:expr)?;)*) => {
        $(rows!(@row [$($help)*] $name $(: $type = $setting)?);)*

        #[derive(Debug)]
        pub(crate) struct $table;

        impl $crate::settings::row::Table for $table {
            fn rows() -> Vec<&'static $crate::settings::row::Row> {
                vec![$(&$name.row),*]
            }
        }
    };
}
pub(super) use rows;

/// Heading of the flags that say who may use a server.
pub(crate) const ACCESS_TITLE: &str = "Access";

/// A part of the help: its place among the parts, and its title.
pub(super) type Heading = (u8, Option<&'static str>);
pub(super) const OPTIONS: Heading = (0, None);
pub(super) const NODE: Heading = (1, Some("Node"));
pub(super) const CLUSTER: Heading = (2, Some("Cluster"));
pub(super) const JOBS: Heading = (3, Some("Jobs"));
pub(super) const ACCESS: Heading = (4, Some(ACCESS_TITLE));
pub(super) const LOGS: Heading = (5, Some("Log lines and events"));
pub(super) const WEBHOOKS: Heading = (6, Some("Webhooks"));
pub(super) const PORTS: Heading = (7, Some("Ports"));
/// For flags that the help leaves out.
pub(super) const HIDDEN: Heading = (8, None);

/// What a process was started with.
#[derive(Debug)]
pub(super) struct Given {
    /// The flags, and the variables that stand for flags.
    pub(super) matches: ArgMatches,
    /// Reads any other variable.
    pub(super) variable: fn(&str) -> Option<OsString>,
}

impl Given {
    /// The value of a flag that takes one.
    pub(super) fn one<T: Clone + Send + Sync + 'static>(&self, flag: &str) -> Option<T> {
        self.matches.try_get_one(flag).ok()?.cloned()
    }

    /// The values of a flag that takes several.
    pub(super) fn many<T: Clone + Send + Sync + 'static>(&self, flag: &str) -> Option<Vec<T>> {
        Some(self.matches.get_many(flag)?.cloned().collect())
    }
}

type FromFlags = dyn Fn(&Given) -> Result<Option<Value>, String> + Send + Sync;
type Check<T> = dyn Fn(Option<&Value>) -> Result<T, Failure> + Send + Sync;

/// What the command line, the file and `config show` need to know of a setting.
pub(crate) struct Row {
    /// The key in the file, with its tables: `worker.slots`.
    pub(super) key: &'static str,
    /// The lines of the row's comment.
    pub(super) comment: &'static str,
    pub(super) flags: Vec<Arg>,
    /// A flag of every subcommand that gives the value.
    pub(super) global_flag: Option<&'static str>,
    /// A variable that gives the value if no flag does, nor the variable of one.
    pub(super) other_variable: Option<&'static str>,
    pub(super) heading: Heading,
    pub(super) place: u8,
    /// The value that the flags give, as the file would have it.
    pub(super) from_flags: Box<FromFlags>,
    pub(super) shown_default: Option<Value>,
    /// The error for a value of another type.
    pub(super) type_error: fn(&Value) -> Option<figment::Error>,
    pub(super) show: fn(&Value) -> Option<Shown>,
}

impl Row {
    /// The paragraphs of the comment, each in one line.
    pub(super) fn paragraphs(&self) -> impl Iterator<Item = String> {
        let paragraphs = self.comment.split("\n\n");
        paragraphs.map(|paragraph| paragraph.split_whitespace().collect::<Vec<_>>().join(" "))
    }
}

/// A setting whose checked value is a `T`.
pub(super) struct Setting<T> {
    pub(super) row: Row,
    /// Makes the checked value from what the sources say.
    pub(super) check: Box<Check<T>>,
}

/// A setting that the file has as a `T`. So far it has no flag, no default and no check.
pub(super) fn setting<T: DeserializeOwned + 'static>(key: &'static str) -> Setting<Option<T>> {
    let row = Row {
        key,
        comment: "",
        flags: Vec::new(),
        global_flag: None,
        other_variable: None,
        heading: HIDDEN,
        place: 0,
        from_flags: Box::new(|_| Ok(None)),
        shown_default: None,
        type_error: |value| value.deserialize::<T>().err(),
        show: |value| Some(Shown::Value(value.clone())),
    };
    // The type was checked when the sources were merged.
    Setting { row, check: Box::new(|value| Ok(value.and_then(|value| value.deserialize().ok()))) }
}

impl<T: 'static> Setting<Option<T>> {
    /// Adds the flag `--NAME VALUE` with its variable.
    pub(super) fn flag(self, heading: Heading, name: &'static str, value: &'static str) -> Self
    where
        T: FlagValue,
    {
        self.flags(heading, [T::parsed(flag(name, value))], move |given| T::read(given, name))
    }

    /// Adds flags that do not take the value as the file has it. `read` makes that value.
    pub(super) fn flags<const N: usize>(
        mut self,
        heading: Heading,
        flags: [Arg; N],
        read: impl Fn(&Given) -> Option<T> + Send + Sync + 'static,
    ) -> Self
    where
        T: Serialize,
    {
        (self.row.heading, self.row.flags) = (heading, flags.into());
        self.row.from_flags = Box::new(move |given| {
            read(given)
                .map(|value| Value::serialize(value).map_err(|error| error.kind.to_string()))
                .transpose()
        });
        self
    }

    /// Takes the value from a flag that every subcommand has.
    pub(super) fn global_flag(mut self, id: &'static str) -> Self
    where
        T: FlagValue,
    {
        self.row.global_flag = Some(id);
        self.flags(HIDDEN, [], move |given| T::read(given, id))
    }

    /// Names a further variable that the `read` of [`Setting::flags`] looks at.
    pub(super) fn other_variable(mut self, name: &'static str) -> Self {
        self.row.other_variable = Some(name);
        self
    }

    /// The value if no source has one. `config show` leaves it out.
    pub(super) fn default(self, default: T) -> Setting<T>
    where
        T: Clone + Send + Sync,
    {
        self.check(move |value| Ok::<_, String>(value.unwrap_or_else(|| default.clone())))
    }

    /// A default that `config show` prints.
    pub(super) fn shown_default(mut self, default: T) -> Setting<T>
    where
        T: Clone + Send + Sync + Serialize,
    {
        self.row.shown_default = Value::serialize(&default).ok();
        self.default(default)
    }

    /// As [`Setting::check`], for a value that a source has.
    pub(super) fn check_if_set<U, E: Refusal>(
        self,
        check: impl Fn(T) -> Result<U, E> + Send + Sync + 'static,
    ) -> Setting<Option<U>> {
        self.check(move |value| value.map(&check).transpose())
    }
}

impl<T: 'static> Setting<T> {
    /// Refuses invalid values and converts the others.
    pub(super) fn check<U, E: Refusal>(
        self,
        check: impl Fn(T) -> Result<U, E> + Send + Sync + 'static,
    ) -> Setting<U> {
        let (key, before) = (self.row.key, self.check);
        Setting {
            row: self.row,
            check: Box::new(move |value| check(before(value)?).map_err(|why| why.of(key))),
        }
    }

    /// In the help, puts the flag behind those of its heading with a lower place. Otherwise flags are in the order of the rows.
    pub(super) fn place(mut self, place: u8) -> Self {
        self.row.place = place;
        self
    }

    /// What `config show` prints in place of the value as it was given.
    pub(super) fn shown_as(mut self, show: fn(&Value) -> Option<Shown>) -> Self {
        self.row.show = show;
        self
    }

    /// Takes the row's comment, whose first paragraph is the help of the first flag.
    pub(super) fn help(mut self, comment: &'static str) -> Self {
        self.row.comment = comment;
        let help = self.row.paragraphs().next().unwrap_or_default();
        if let Some(flag) = self.row.flags.first_mut() {
            *flag = std::mem::take(flag).help(help);
        }
        self
    }

    /// The failure for a value that does not fit another setting.
    pub(super) fn invalid(&self, why: impl Display) -> Failure {
        invalid(self.row.key, why)
    }
}

/// The error of a check: a reason, which gets the key in front, or a whole failure.
pub(super) trait Refusal {
    fn of(self, key: &str) -> Failure;
}

impl Refusal for String {
    fn of(self, key: &str) -> Failure {
        invalid(key, self)
    }
}

impl Refusal for Failure {
    fn of(self, _key: &str) -> Failure {
        self
    }
}

/// The failure for an invalid value of a setting.
pub(crate) fn invalid(key: &str, why: impl Display) -> Failure {
    Failure::usage(format!("setting {key}: {why}"))
}

/// The flag `--NAME VALUE`, and its variable `UNDERSTUDY_NAME`.
pub(super) fn flag(name: &'static str, value: &'static str) -> Arg {
    // clap takes only static names.
    let variable: &str = format!("UNDERSTUDY_{}", name.to_uppercase().replace('-', "_")).leak();
    let flag = Arg::new(name).long(name).value_name(value);
    match std::env::var_os(variable) {
        Some(value) if is_service_link(variable, &value) => flag,
        _ => flag.env(variable),
    }
}

/// Returns true for a variable that Kubernetes sets for a Service, or Docker for a link. A Service `understudy-workers` gives
/// every pod `UNDERSTUDY_WORKERS_PORT=tcp://10.0.0.7:3002`, which is no setting although a flag has that variable.
pub(crate) fn is_service_link(name: &str, value: &OsStr) -> bool {
    let protocol = value.to_str().and_then(|value| value.split_once("://")).map(|(protocol, _)| protocol);
    name.ends_with("_PORT") && matches!(protocol, Some("tcp" | "udp" | "sctp"))
}

/// Makes a flag repeatable, and split its value at commas.
pub(super) fn list(flag: Arg) -> Arg {
    flag.action(ArgAction::Append).value_delimiter(',')
}

/// A type that a flag takes as the file has it.
pub(super) trait FlagValue: Serialize + Clone + Send + Sync + 'static {
    /// Makes the flag parse this type.
    fn parsed(flag: Arg) -> Arg;

    fn read(given: &Given, flag: &str) -> Option<Self> {
        given.one(flag)
    }
}

macro_rules! parsed_by_clap {
    ($($type:ty),*) => {$(
        impl FlagValue for $type {
            fn parsed(flag: Arg) -> Arg {
                flag.value_parser(value_parser!($type))
            }
        }
    )*};
}
parsed_by_clap!(String, PathBuf, u16, u32, u64, usize);

/// The flag alone means true. `--NAME=false` overrides the file.
impl FlagValue for bool {
    fn parsed(flag: Arg) -> Arg {
        let flag = flag.num_args(0..=1).require_equals(true).default_missing_value("true");
        flag.value_parser(BoolishValueParser::new()).hide_possible_values(true)
    }
}

impl FlagValue for Vec<String> {
    fn parsed(flag: Arg) -> Arg {
        list(flag)
    }

    fn read(given: &Given, flag: &str) -> Option<Self> {
        given.many(flag)
    }
}
