//! Converts a task to the payload of its job.

use system::StepError;

use crate::limits::TEMPLATE_BYTES;

/// A text with `{}` as placeholder for the task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    /// The text before, between and after the placeholders.
    parts: Vec<String>,
}

impl Template {
    /// Reads a template. Each `{}` is replaced by the task.
    ///
    /// # Errors
    /// [`StepError`] if the text has no placeholder or is too long.
    pub fn read(text: &str) -> Result<Self, StepError> {
        if text.len() > TEMPLATE_BYTES {
            let why = format!("at most {TEMPLATE_BYTES} bytes, this has {}", text.len());
            return Err(StepError::new("template", why));
        }
        let parts: Vec<String> = text.split("{}").map(String::from).collect();
        if parts.len() < 2 {
            let why = "has no {}, so every task would be the same job";
            return Err(StepError::new(format!("template {text:?}"), why));
        }
        Ok(Self { parts })
    }

    /// The payload for this task. Returns `None` if it would be too large.
    pub(super) fn fill(&self, task: &[u8]) -> Option<Vec<u8>> {
        let text: usize = self.parts.iter().map(String::len).sum();
        let bytes = task.len().saturating_mul(self.parts.len() - 1).saturating_add(text);
        let parts: Vec<&[u8]> = self.parts.iter().map(String::as_bytes).collect();
        (bytes <= protocol::limits::PAYLOAD_BYTES).then(|| parts.join(task))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_task_stands_wherever_the_braces_stood() {
        let fill = |template: &str, task: &[u8]| Template::read(template).unwrap().fill(task);
        assert_eq!(fill("{}ms", b"37"), Some(b"37ms".to_vec()));
        assert_eq!(fill("{}", b"\xff{}"), Some(b"\xff{}".to_vec()), "bytes stay as they are");
        assert_eq!(fill("{} and {}", b"x"), Some(b"x and x".to_vec()));
        assert_eq!(fill("{}ms", b""), Some(b"ms".to_vec()));
    }

    #[test]
    fn what_is_too_large_or_leads_nowhere_is_refused() {
        let limit = protocol::limits::PAYLOAD_BYTES;
        let template = Template::read("{}{}").unwrap();
        assert!(template.fill(&vec![b'x'; limit / 2]).is_some());
        assert_eq!(template.fill(&vec![b'x'; limit / 2 + 1]), None);
        assert_eq!(
            Template::read("ms").unwrap_err().to_string(),
            "template \"ms\": has no {}, so every task would be the same job"
        );
        assert!(Template::read(&"{}".repeat(TEMPLATE_BYTES)).is_err());
    }
}
