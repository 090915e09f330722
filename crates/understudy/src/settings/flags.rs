//! The flags of a table of settings, each also an environment variable.

use std::marker::PhantomData;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use client_cli::exit::Failure;
use node::lifecycle::restart::CHECK_FLAG;

use super::origin::Origin;
use super::row::{FlagValue as _, Given, HIDDEN, Heading, OPTIONS, Table, flag};
use super::values::{Layer, Values};

/// With this flag, `init` and `join` tell the node that they execute how it was set up.
pub(crate) const SET_UP_FLAG: &str = "set-up";
/// The hidden flag by which `up` tells a node that others run on its machine.
pub(crate) const SHARED_FLAG: &str = "shares-machine";

/// The flags of the table `T`, and the two that every server has: `--config` and `--leash`.
#[derive(Debug)]
pub(crate) struct Flags<T> {
    pub(super) given: Given,
    table: PhantomData<T>,
}

impl<T: Table> Flags<T> {
    /// Returns true if the process shall end with its parent.
    pub(crate) fn leash(&self) -> bool {
        self.given.matches.get_flag("leash")
    }

    /// Returns true if a node that is to restart asks how this program would start.
    pub(crate) fn checks_restart(&self) -> bool {
        self.given.matches.get_flag(CHECK_FLAG)
    }

    /// Returns true if [`SHARED_FLAG`] is given.
    pub(super) fn shares_machine(&self) -> bool {
        self.given.matches.get_flag(SHARED_FLAG)
    }

    /// The settings file.
    pub(crate) fn file(&self) -> Option<PathBuf> {
        self.given.one("config")
    }

    /// The value of [`SET_UP_FLAG`].
    pub(crate) fn set_up(&self) -> Option<String> {
        self.given.one(SET_UP_FLAG)
    }

    /// The flags and variables that give settings.
    pub(crate) fn origins(&self) -> Vec<Origin> {
        let mut origins = Vec::new();
        for row in T::rows() {
            if !matches!((row.from_flags)(&self.given), Ok(None)) {
                origins.push(Origin::of_given(row, &self.given));
            }
        }
        origins
    }

    /// The values of all sources. `defaults` overrides the defaults of the rows.
    pub(super) fn values(&self, defaults: Layer) -> Result<Values, Failure> {
        Values::merge(T::rows(), defaults, self.file().as_deref(), &self.given)
    }
}

impl<T: Table> Args for Flags<T> {
    fn augment_args(command: Command) -> Command {
        let mut rows = T::rows();
        rows.sort_by_key(|row| (row.heading, row.place));
        let below = |heading: Heading, flag: Arg| flag.help_heading(heading.1).hide(heading == HIDDEN);
        let config = PathBuf::parsed(flag("config", "FILE")).short('c').help("Settings file (TOML)");
        let leash = Arg::new("leash").long("leash").action(ArgAction::SetTrue);
        command
            .arg(below(rows.first().map_or(OPTIONS, |row| row.heading), config))
            .args(rows.iter().flat_map(|row| row.flags.iter().map(|flag| below(row.heading, flag.clone()))))
            .arg(Arg::new(SET_UP_FLAG).long(SET_UP_FLAG).hide(true))
            .arg(Arg::new(SHARED_FLAG).long(SHARED_FLAG).action(ArgAction::SetTrue).hide(true))
            .arg(Arg::new(CHECK_FLAG).long(CHECK_FLAG).action(ArgAction::SetTrue).hide(true))
            .arg(
                leash
                    .hide(true)
                    .help("End when standard input ends, as it does with the `up` that started it"),
            )
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<T> FromArgMatches for Flags<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = Given { matches: matches.clone(), variable: |name| std::env::var_os(name) };
        Ok(Self { given, table: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|flags| *self = flags)
    }
}
