//! The warnings of a job, a batch, a schedule or an action, as a part of a page.

use api_types::Warning;
use askama::Template;
use protocol::WarningCode;

/// For the warnings that end with the flags of a command: where that advice begins, and what a page says in its place.
const FORM_ADVICE: [(WarningCode, &str, &str); 4] = [
    (WarningCode::FilesDiscarded, "; --output ", "name such files in the field Result files to keep"),
    (WarningCode::RepeatedInWorkdir, "; --max-attempts ", "with 1 in the field Attempts, it runs only once"),
    (
        WarningCode::ScriptImport,
        "; run the script ",
        "add the script to the files, and run a command such as python3 train.py",
    ),
    (
        WarningCode::EnvironmentMissing,
        "; give the job --packages ",
        "list what it needs in the field Python packages, or create the environment there under the same path",
    ),
];

#[derive(Default, Template)]
#[template(
    ext = "html",
    source = r#"{% for warning in items %}<p class="notice" data-code="{{ warning.code }}">Warning: <bdi>{{ warning.text }}</bdi> <code>{{ warning.code }}</code></p>
{% endfor %}"#
)]
pub(crate) struct Warnings {
    items: Vec<Warning>,
}

impl Warnings {
    /// `released` is the field `warning`, which is all that nodes before 0.5.0 send.
    pub(crate) fn new(warnings: &[Warning], released: Option<&str>) -> Self {
        let mut items: Vec<Warning> = warnings.iter().cloned().map(for_form).collect();
        if let Some(text) = released
            && !items.iter().any(is_unsatisfiable)
        {
            items.insert(0, WarningCode::Unsatisfiable.with(text).into());
        }
        Self { items }
    }

    /// Leaves out that no node can run the job, which the job's page and the form say in a place of their own.
    pub(crate) fn beside_placement(warnings: &[Warning]) -> Self {
        Self {
            items: warnings
                .iter()
                .filter(|warning| !is_unsatisfiable(warning))
                .cloned()
                .map(for_form)
                .collect(),
        }
    }

    /// Adds those of one more answer. The first text of each code stays.
    pub(crate) fn add(&mut self, warnings: Vec<Warning>) {
        for warning in warnings {
            if self.items.iter().all(|known| known.code != warning.code) {
                self.items.push(for_form(warning));
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// For a script that shows them as plain text.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.items.iter().map(|warning| format!("Warning: {} [{}]", warning.text, warning.code)).collect()
    }
}

fn for_form(mut warning: Warning) -> Warning {
    for (code, start, advice) in FORM_ADVICE {
        if warning.code == code.name()
            && let Some((what, _)) = warning.text.split_once(start)
        {
            warning.text = format!("{what}; {advice}");
        }
    }
    warning
}

fn is_unsatisfiable(warning: &Warning) -> bool {
    warning.code == WarningCode::Unsatisfiable.name()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_the_field_of_the_form() {
        let text = "its folder was deleted with a.pt; --output a.pt keeps that file";
        let lines = Warnings::new(&[WarningCode::FilesDiscarded.with(text).into()], None).lines();
        let expected = "its folder was deleted with a.pt; name such files in the field Result files to keep";
        assert_eq!(lines, [format!("Warning: {expected} [files-discarded]")]);
    }
}
