//! The flags for addresses that are called when a job has ended.

use std::path::PathBuf;

use api_types::{JobFields, WebhookFields};
use clap::{Args, ValueEnum};
use protocol::WarningCode;
use protocol::limits::JSON_BODY_BYTES;
use serde_json::Value;

use crate::terminal::exit::Failure;
use crate::terminal::{output, warnings};

/// What a call contains.
#[derive(Debug, Default, Args)]
pub(crate) struct BodyFlags {
    /// Use the format of a chat
    #[arg(long, value_name = "CHAT", conflicts_with = "webhook_body")]
    webhook_form: Option<Chat>,
    /// JSON file with the body; {{text}}, {{log}} and others are replaced
    #[arg(long, value_name = "FILE")]
    webhook_body: Option<PathBuf>,
}

/// Chats that take only their own form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Chat {
    Slack,
    Teams,
    Discord,
}

/// What a webhook of `submit --each` is called for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CalledPer {
    Job,
    Batch,
}

/// Addresses that are called when the job has ended.
#[derive(Debug, Default, Args)]
pub(crate) struct WebhookFlags {
    /// Address to call when the job has ended (repeatable)
    #[arg(long, value_name = "URL")]
    webhook: Vec<String>,
    /// States to call it for: succeeded, failed, cancelled [default: all]
    #[arg(long, value_name = "STATE,…", value_delimiter = ',', requires = "webhook")]
    webhook_on: Option<Vec<String>>,
    #[command(flatten)]
    body: BodyFlags,
}

impl BodyFlags {
    /// The template. Null: the usual body.
    pub(crate) fn template(&self) -> Result<Value, Failure> {
        let (name, text) = match (self.webhook_form, &self.webhook_body) {
            (None, None) => return Ok(Value::Null),
            (Some(chat), _) => ("--webhook-form".to_string(), chat.form().to_string()),
            (None, Some(file)) => {
                let name = output::safe(&file.display().to_string());
                let name = format!("--webhook-body {name}");
                let text = http_service::read_text(file, JSON_BODY_BYTES as u64);
                let text = text.map_err(|cause| Failure::usage(format!("{name}: {cause}")))?;
                (name, text)
            }
        };
        serde_json::from_str(&text).map_err(|cause| Failure::usage(format!("{name}: {cause}")))
    }

    /// Warns of what would lose messages to this address.
    pub(crate) fn warn(&self, url: &str) {
        if let Some(warning) = self.warning(url) {
            warnings::warn(WarningCode::WebhookForm, warning);
        }
    }

    fn warning(&self, url: &str) -> Option<String> {
        let url = reqwest::Url::parse(url).ok()?;
        let (chat, form) = match url.host_str()? {
            "hooks.slack.com" => (Chat::Slack, "slack"),
            // Discord takes the forms of other services at addresses that end with their name.
            "discord.com" | "discordapp.com" if !url.path().ends_with("/slack") => (Chat::Discord, "discord"),
            _ => return None,
        };
        if self.webhook_body.is_none() && self.webhook_form != Some(chat) {
            return Some(format!("{chat:?} takes only its own form: give --webhook-form {form}"));
        }
        let is_unconfirmed = chat == Chat::Discord && !url.query_pairs().any(|(name, _)| name == "wait");
        let text = "without wait=true in the query of its address, Discord reports success also for a message that it loses";
        is_unconfirmed.then(|| text.to_string())
    }
}

impl Chat {
    fn form(self) -> &'static str {
        match self {
            Self::Slack => include_str!("webhook/slack.json"),
            Self::Teams => include_str!("webhook/teams.json"),
            Self::Discord => include_str!("webhook/discord.json"),
        }
    }
}

/// The value of `--webhook-form` that gives this template.
pub(crate) fn form_name(template: &Value) -> Option<String> {
    let is_it = |chat: &&Chat| serde_json::from_str::<Value>(chat.form()).is_ok_and(|form| form == *template);
    Some(Chat::value_variants().iter().find(is_it)?.to_possible_value()?.get_name().to_string())
}

impl WebhookFlags {
    /// Adds the field `webhook` to a submission.
    pub(crate) fn add_to(&self, job: &mut JobFields) -> Result<(), Failure> {
        let template = self.body.template()?;
        if !self.webhook.is_empty() {
            self.webhook.iter().for_each(|url| self.body.warn(url));
            let one = |url: &String| webhook(url, self.webhook_on.as_deref(), &template);
            job.webhook = Some(self.webhook.iter().map(one).collect());
        } else if !template.is_null() {
            return Err(Failure::usage("--webhook-form and --webhook-body need --webhook URL"));
        }
        Ok(())
    }

    /// What the webhooks of `submit --each` are called for. `None` if there are none. `differ`: they hold a placeholder for the line.
    pub(crate) fn called_per(
        &self,
        asked: Option<CalledPer>,
        differ: bool,
    ) -> Result<Option<CalledPer>, Failure> {
        match asked {
            _ if self.webhook.is_empty() => Ok(None),
            Some(CalledPer::Batch) if differ => Err(Failure::usage(
                "--webhook-per batch: the webhook has a placeholder for the line, and a batch has no line",
            )),
            Some(asked) => Ok(Some(asked)),
            // People want one message. Programs count on a call for each job.
            None if self.body.webhook_form.is_some() && !differ => Ok(Some(CalledPer::Batch)),
            None => Ok(Some(CalledPer::Job)),
        }
    }
}

/// A webhook as JSON. Members without a value are left out.
pub(crate) fn webhook(url: &str, on: Option<&[String]>, template: &Value) -> Value {
    let body = Some(template.clone()).filter(|template| !template.is_null());
    api_types::to_json(&WebhookFields { url: url.to_string(), on: on.map(<[_]>::to_vec), body })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use protocol::submit::parse_webhooks;
    use protocol::webhook::template;

    use serde_json::json;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        flags: WebhookFlags,
    }

    fn field(words: &[&str]) -> Result<Value, Failure> {
        let mut job = JobFields::default();
        Line::parse_from([&["x"], words].concat()).flags.add_to(&mut job)?;
        Ok(job.webhook.unwrap_or_default())
    }

    #[test]
    fn flags_become_the_field_of_a_submission() {
        assert_eq!(field(&[]).unwrap(), Value::Null);
        assert_eq!(field(&["--webhook", "http://a"]).unwrap(), json!([{"url": "http://a"}]));
        let both =
            field(&["--webhook", "http://a", "--webhook", "http://b", "--webhook-on", "failed,cancelled"]);
        let on = json!(["failed", "cancelled"]);
        assert_eq!(both.unwrap(), json!([{"url": "http://a", "on": on}, {"url": "http://b", "on": on}]));
        assert!(field(&["--webhook-form", "slack"]).is_err());
        assert!(Line::try_parse_from(["x", "--webhook-on", "failed"]).is_err());
    }

    #[test]
    fn the_server_takes_the_form_of_every_chat() {
        for chat in Chat::value_variants() {
            let name = chat.to_possible_value().unwrap().get_name().to_string();
            let field = field(&["--webhook", "https://chat.test/x", "--webhook-form", &name]).unwrap();
            for names in [template::JOB_NAMES, template::BATCH_NAMES] {
                let webhooks = parse_webhooks(&field, names).unwrap();
                assert!(webhooks[0].body.as_ref().is_some_and(|body| body.contains("{{text}}")), "{name}");
            }
        }
    }

    #[test]
    fn a_chat_is_called_for_the_batch_and_a_program_for_each_job() {
        use CalledPer::{Batch, Job};
        let per = |words: &[&str], asked, differ| {
            Line::parse_from([&["x"], words].concat()).flags.called_per(asked, differ).map_err(drop)
        };
        let (plain, chat) = (["--webhook=http://a"], ["--webhook=http://a", "--webhook-form=slack"]);
        assert_eq!(per(&[], None, false), Ok(None));
        assert_eq!(
            [per(&plain, None, false), per(&plain, Some(Batch), false)],
            [Ok(Some(Job)), Ok(Some(Batch))]
        );
        assert_eq!([per(&chat, None, false), per(&chat, Some(Job), false)], [Ok(Some(Batch)), Ok(Some(Job))]);
        assert_eq!([per(&chat, None, true), per(&chat, Some(Batch), true)], [Ok(Some(Job)), Err(())]);
    }

    #[test]
    fn an_address_of_a_chat_that_would_lose_messages_gets_a_warning() {
        let warning = |url, webhook_form| BodyFlags { webhook_form, webhook_body: None }.warning(url);
        let (slack, discord) = ("https://hooks.slack.com/services/x", "https://discord.com/api/webhooks/1/x");
        assert!(warning(slack, None).unwrap().ends_with("give --webhook-form slack"));
        assert!(warning(discord, Some(Chat::Slack)).unwrap().ends_with("give --webhook-form discord"));
        assert!(warning(discord, Some(Chat::Discord)).unwrap().contains("wait=true"));
        assert_eq!(warning("https://discord.com/api/webhooks/1/x?wait=true", Some(Chat::Discord)), None);
        assert_eq!([warning(slack, Some(Chat::Slack)), warning("https://a.test/", None)], [None, None]);
    }

    #[test]
    fn a_template_comes_from_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("body.json");
        // As some editors save it, with a byte order mark.
        std::fs::write(&file, "\u{feff}{\"a\": \"{{id}}\"}\r\n").unwrap();
        let words = ["--webhook", "http://a", "--webhook-body", file.to_str().unwrap()];
        assert_eq!(field(&words).unwrap(), json!([{"url": "http://a", "body": {"a": "{{id}}"}}]));
        std::fs::write(&file, "{").unwrap();
        assert!(field(&words).unwrap_err().message.contains("body.json"));
    }
}
