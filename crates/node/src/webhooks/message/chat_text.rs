//! Fills a template for a chat: values are escaped where the chat would read them as markup, and cut to what it takes.

use std::cell::RefCell;
use std::collections::BTreeMap;

use protocol::webhook::template;
use serde_json::Value;
use text::plain_text;

use crate::webhooks::chat::Chat;

/// Most characters of a text in Slack.
const SLACK_CHARS: usize = 3_000;
/// Most characters of the content of a message in Discord.
const DISCORD_CHARS: usize = 2_000;
/// Most bytes of a message to Teams, which takes 28 KB including what it adds itself.
const TEAMS_BYTES: usize = 20_000;
/// Values whose end matters most. Of the others the beginning is kept.
const OUTPUTS: [&str; 3] = ["log", "job.output", "job.stderr"];
/// Stands for what was cut.
const CUT: char = '…';

/// How the chat reads a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Markup {
    None,
    Slack,
    Discord,
}

/// Replaces each name in the template by its value.
pub(super) fn fill(chat: Chat, body: &mut Value, value: &dyn Fn(&str) -> String) {
    let values = Values { source: value, known: RefCell::default() };
    if value("url").is_empty() {
        remove_links(body);
    }
    match chat {
        Chat::Slack => fill_slack(body, &values, true),
        Chat::Discord => {
            let Some(members) = body.as_object_mut() else { return values.fill(body, usize::MAX) };
            for (name, member) in members {
                match member {
                    Value::String(text) if name == "content" => {
                        *text = values.fitted(text, Markup::Discord, DISCORD_CHARS);
                    }
                    other => values.fill(other, usize::MAX),
                }
            }
        }
        Chat::Teams => {
            let fits = |chars| {
                let mut body = body.clone();
                values.fill(&mut body, chars);
                body.to_string().len() <= TEAMS_BYTES
            };
            let chars = most_that_fit(TEAMS_BYTES, fits);
            values.fill(body, chars);
        }
    }
}

/// Removes the links to the page of the job or batch, because chats refuse a link without an address.
fn remove_links(part: &mut Value) {
    let is_link = |item: &Value| {
        let is_marked = |text: &str| text.starts_with("<{{url}}|") && text.ends_with('>');
        item["url"] == "{{url}}" || item["text"].as_str().is_some_and(is_marked)
    };
    match part {
        Value::Array(items) => {
            items.retain(|item| !is_link(item));
            items.iter_mut().for_each(remove_links);
        }
        Value::Object(members) => members.values_mut().for_each(remove_links),
        _ => {}
    }
}

/// Slack reads markup in the `text` of the message itself and in that of objects of the type `mrkdwn`.
fn fill_slack(part: &mut Value, values: &Values<'_>, is_message: bool) {
    let markup = if is_message || part["type"] == "mrkdwn" { Markup::Slack } else { Markup::None };
    match part {
        Value::Array(items) => items.iter_mut().for_each(|item| fill_slack(item, values, false)),
        Value::Object(members) => {
            for (name, member) in members {
                match member {
                    Value::String(text) if name == "text" => *text = values.fitted(text, markup, SLACK_CHARS),
                    other => fill_slack(other, values, false),
                }
            }
        }
        other => values.fill(other, usize::MAX),
    }
}

/// The values of a message as plain text. Each is made once.
struct Values<'a> {
    source: &'a dyn Fn(&str) -> String,
    known: RefCell<BTreeMap<String, String>>,
}

impl Values<'_> {
    /// A value with at most this many characters. An address is never cut.
    fn cut(&self, name: &str, chars: usize) -> String {
        let mut known = self.known.borrow_mut();
        let value = known.entry(name.to_string()).or_insert_with(|| plain_text(&(self.source)(name)));
        let length = value.chars().count();
        if length <= chars || name == "url" {
            return value.clone();
        }
        let kept = chars.saturating_sub(1);
        if OUTPUTS.contains(&name) {
            std::iter::once(CUT).chain(value.chars().skip(length - kept)).collect()
        } else {
            value.chars().take(kept).chain([CUT]).collect()
        }
    }

    /// Fills in values of at most this many characters, without escaping them.
    fn fill(&self, part: &mut Value, chars: usize) {
        template::fill(part, &|name| self.cut(name, chars));
    }

    /// A text with its values, of which the longest are cut until it has at most `limit` characters. So the template's own text
    /// stays, such as the end of a code block, and no escape is cut in two.
    fn fitted(&self, text: &str, markup: Markup, limit: usize) -> String {
        // Chats may count a character beyond U+FFFF as two.
        let fits = |chars| self.filled(text, markup, chars).encode_utf16().count() <= limit;
        let filled = self.filled(text, markup, most_that_fit(limit, fits));
        // The template's own text may be too long.
        let mut length = 0;
        let is_within = |c: &char| {
            length += c.len_utf16();
            length <= limit
        };
        filled.chars().take_while(is_within).collect()
    }

    fn filled(&self, text: &str, markup: Markup, chars: usize) -> String {
        let fill = |text: &str, is_code: bool| {
            let mut text = Value::from(text);
            template::fill(&mut text, &|name| markup.escape(&self.cut(name, chars), is_code));
            text.as_str().unwrap_or_default().to_string()
        };
        // Code begins and ends with one backtick or with three, so every second part is code.
        let parts: Vec<String> =
            text.split('`').enumerate().map(|(at, part)| fill(part, at % 2 == 1)).collect();
        parts.join("`")
    }
}

impl Markup {
    fn escape(self, value: &str, is_code: bool) -> String {
        match self {
            Self::None => value.to_string(),
            Self::Slack => value.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
            // Code has no escapes. A space without width keeps backticks from ending the block.
            Self::Discord if is_code => value.replace('`', "`\u{200b}"),
            Self::Discord => value.split_inclusive(char::is_whitespace).map(discord_word).collect(),
        }
    }
}

fn discord_word(word: &str) -> String {
    // In an address a backslash would be part of the link.
    if (word.starts_with("https://") || word.starts_with("http://")) && !word.contains(['`', '<']) {
        return word.to_string();
    }
    let escaped = |c: char| "\\*_~|`[<>#".contains(c).then_some('\\').into_iter().chain([c]);
    word.chars().flat_map(escaped).collect()
}

/// The highest number up to `most` that fits, or 0.
fn most_that_fit(most: usize, fits: impl Fn(usize) -> bool) -> usize {
    if fits(most) {
        return most;
    }
    let (mut low, mut high) = (0, most);
    while high - low > 1 {
        let middle = low.midpoint(high);
        if fits(middle) { low = middle } else { high = middle }
    }
    low
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const URL: &str = "https://pages.test/a_b?c&d";

    fn filled(chat: Chat, mut body: Value, [text, log, url]: [&str; 3]) -> Value {
        let values = BTreeMap::from([("text", text), ("log", log), ("url", url)]);
        fill(chat, &mut body, &|name| values[name].to_string());
        body
    }

    fn discord(text: &str, log: &str) -> String {
        let body = json!({"content": "{{text}}\n```\n{{log}}\n```\n{{url}}"});
        filled(Chat::Discord, body, [text, log, URL])["content"].as_str().unwrap().to_string()
    }

    #[test]
    fn slack_gets_values_escaped_where_it_reads_markup_and_nowhere_else() {
        let body = |top: &str, link: &str, plain: &str| {
            json!({"text": top, "blocks": [{"elements": [
                {"type": "mrkdwn", "text": link}, {"type": "plain_text", "text": plain}, {"type": "text", "text": plain},
            ]}]})
        };
        let text = "<!channel> & {{log}}";
        assert_eq!(
            filled(Chat::Slack, body("{{text}}", "<{{url}}|page>", "{{text}}"), [text, "", URL]),
            body("&lt;!channel&gt; &amp; {{log}}", "<https://pages.test/a_b?c&amp;d|page>", text)
        );
    }

    #[test]
    fn slack_gets_at_most_3000_characters_and_no_part_of_an_escape() {
        let body = filled(Chat::Slack, json!({"text": "{{text}}!"}), [&"&".repeat(5_000), "", URL]);
        assert_eq!(body["text"], format!("{}…!", "&amp;".repeat(599)));
        let body = filled(Chat::Slack, json!({"text": "a".repeat(4_000)}), ["", "", URL]);
        assert_eq!(body["text"], "a".repeat(SLACK_CHARS));
    }

    #[test]
    fn discord_gets_the_beginning_of_the_text_the_end_of_the_log_and_the_link_in_2000_characters() {
        let content = discord(&format!("first{}", "a".repeat(3_000)), &format!("{}last", "🙂".repeat(990)));
        assert!((DISCORD_CHARS - 3..=DISCORD_CHARS).contains(&content.encode_utf16().count()), "{content}");
        assert!(content.starts_with("firsta") && content.contains("a…\n```\n…🙂"), "{content}");
        assert!(content.ends_with(&format!("🙂last\n```\n{URL}")), "{content}");
    }

    #[test]
    fn values_are_no_markup_in_discord_and_do_not_end_its_code_block() {
        let content = discord("\u{1b}[1m__init__ *.txt [a](b)", "a_b ``` c");
        let log = "a_b `\u{200b}`\u{200b}`\u{200b} c";
        assert_eq!(content, format!("\\_\\_init\\_\\_ \\*.txt \\[a](b)\n```\n{log}\n```\n{URL}"));
    }

    #[test]
    fn a_message_to_teams_is_cut_as_a_whole() {
        let body =
            filled(Chat::Teams, json!(["{{text}}", "{{log}}"]), [&"ä".repeat(TEAMS_BYTES), "short", URL]);
        assert!((TEAMS_BYTES - 2..=TEAMS_BYTES).contains(&body.to_string().len()));
        assert_eq!(body[1], "short");
    }

    #[test]
    fn links_are_left_out_if_the_pages_have_no_address() {
        let body = json!({"actions": [{"url": "{{url}}"}], "elements": [{"text": "<{{url}}|a>"}, {"text": "b{{url}}"}]});
        let expected = json!({"actions": [], "elements": [{"text": "b"}]});
        assert_eq!(filled(Chat::Teams, body.clone(), ["", "", ""]), expected);
        assert_eq!(filled(Chat::Teams, body, ["", "", URL])["actions"], json!([{"url": URL}]));
    }
}
