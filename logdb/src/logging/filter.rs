//! The filter of `/logging` as it stands in the address.

use crate::store::search_text::LineMatch;

/// The parameters that select lines. An empty one is not set, because a form sends all of its fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    pub(crate) text: String,
    pub(crate) node: String,
    pub(crate) level: String,
    pub(crate) job: String,
}

impl Filter {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The conditions, which mean the same as in a search of all logs.
    pub(crate) fn conditions(&self) -> Result<LineMatch, String> {
        LineMatch::from_parameters(&self.parameters())
    }

    /// The address of the page with this filter, or of the lines in another format.
    pub(crate) fn address(&self, more: Option<(&str, &str)>) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(self.parameters()).extend_pairs(more);
        let query = query.finish();
        if query.is_empty() { "/logging".to_string() } else { format!("/logging?{query}") }
    }

    fn parameters(&self) -> Vec<(String, String)> {
        let mut parameters = Vec::new();
        for (name, value) in
            [("q", &self.text), ("node", &self.node), ("level", &self.level), ("job", &self.job)]
        {
            if !value.is_empty() {
                parameters.push((name.to_string(), value.clone()));
            }
        }
        parameters
    }
}
