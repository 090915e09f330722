//! The warnings of a job, a batch, a schedule or an action, as a part of a page.

use api_types::Warning;
use askama::Template;
use protocol::WarningCode;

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
        let mut items = warnings.to_vec();
        if let Some(text) = released
            && !items.iter().any(is_unsatisfiable)
        {
            items.insert(0, WarningCode::Unsatisfiable.with(text).into());
        }
        Self { items }
    }

    /// Leaves out that no node can run the job, which the job's page and the form say in a place of their own.
    pub(crate) fn beside_placement(warnings: &[Warning]) -> Self {
        Self { items: warnings.iter().filter(|warning| !is_unsatisfiable(warning)).cloned().collect() }
    }

    /// Adds those of one more answer. The first text of each code stays.
    pub(crate) fn add(&mut self, warnings: Vec<Warning>) {
        for warning in warnings {
            if self.items.iter().all(|known| known.code != warning.code) {
                self.items.push(warning);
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

fn is_unsatisfiable(warning: &Warning) -> bool {
    warning.code == WarningCode::Unsatisfiable.name()
}
