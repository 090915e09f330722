//! Errors and warnings. Advice to use a flag is of no use on a page, so each has two texts.

use protocol::WarningCode;

/// Why jobs are refused, or the text of a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// For a page. It names a flag only if the cause is one, such as `--chunk`.
    pub plain: String,
    /// For the command line.
    pub with_flags: String,
}

/// Something that is probably not meant. The jobs are made anyway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The code by which users silence it.
    pub code: WarningCode,
    /// What was noticed.
    pub message: Message,
}

impl Message {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        let plain = text.into();
        Self { with_flags: plain.clone(), plain }
    }

    /// Gives each of the two texts its own end.
    pub(crate) fn ending(self, plain: &str, with_flags: &str) -> Self {
        Self { plain: self.plain + plain, with_flags: self.with_flags + with_flags }
    }

    /// Puts a place, such as `line 3`, before both texts.
    pub(crate) fn at(self, place: &str) -> Self {
        Self {
            plain: format!("{place}: {}", self.plain),
            with_flags: format!("{place}: {}", self.with_flags),
        }
    }

    /// Puts a flag before the text for the command line.
    pub(crate) fn of_flag(self, flag: &str) -> Self {
        Self { with_flags: format!("{flag}: {}", self.with_flags), ..self }
    }

    /// Puts the file of `--each` before the text for the command line.
    #[must_use]
    pub fn of_file(self, file: &str) -> Self {
        self.of_flag(&format!("--each {file}"))
    }

    pub(crate) fn warning(self, code: WarningCode) -> Warning {
        Warning { code, message: self }
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self::new(text)
    }
}
