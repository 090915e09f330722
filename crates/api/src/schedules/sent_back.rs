//! Turns a schedule that was read with `GET` into a definition again.

use std::collections::BTreeMap;
use std::sync::Arc;

use http_service::Problem;
use protocol::limits::WEBHOOKS;
use protocol::packages::{credentials, without_credentials};
use protocol::webhook::HIDDEN_PATH;
use protocol::{JobSpec, ScheduleOrder, ScheduleSpec, Webhook};
use serde_json::{Map, Value};

/// Fields that only the cluster sets.
const IGNORED: [&str; 10] = [
    "next",
    "last_job",
    "missed",
    "recent",
    "description",
    "submitter",
    "submitter_lacks_token",
    "submitter_is_isolated",
    "warning",
    "warnings",
];

/// Removes what is no part of the definition. Returns the order that `paused` asks for, if it is given.
pub(super) fn take_state(
    fields: &mut Map<String, Value>,
    name: &str,
    now_ms: u64,
) -> Result<Option<ScheduleOrder>, Problem> {
    fields.retain(|field, _| !IGNORED.contains(&field.as_str()));
    let mut take = |field: &str| fields.remove(field).filter(|value| !value.is_null());
    let paused = take("paused")
        .map(|paused| paused.as_bool().ok_or_else(|| Problem::invalid("paused", "must be true or false")));
    let until_ms = take("paused_until").map(|until| {
        let detail = "must be a time such as 2027-03-01T02:30:00Z";
        until.as_str().and_then(text::parse_time).ok_or_else(|| Problem::invalid("paused_until", detail))
    });
    let name = name.to_string();
    Ok(match (paused.transpose()?, until_ms.transpose()?) {
        (None, None) => None,
        (Some(true), None) => Some(ScheduleOrder::Pause { name }),
        (None | Some(true), Some(until_ms)) if until_ms > now_ms => {
            Some(ScheduleOrder::PauseUntil { name, until_ms })
        }
        // Also a pause that has ended since it was read.
        _ => Some(ScheduleOrder::Resume { name }),
    })
}

/// Keeps the owner's name before a limit key that has it in the stored schedule. An admin's request would not get it.
pub(super) fn complete_limit_keys(schedule: &mut ScheduleSpec, stored: &ScheduleSpec) {
    let stored_limits = || stored.jobs().iter().filter_map(|job| job.extensions.limits.as_ref());
    for job in schedule.jobs_mut().iter_mut().map(Arc::make_mut) {
        let Some(limits) = &mut job.extensions.limits else { continue };
        let key = format!("{}:{}", job.submitter, limits.key);
        if stored_limits().any(|old| old.key == key) && stored_limits().all(|old| old.key != limits.key) {
            limits.key = key;
        }
    }
}

/// A schedule that runs in any folder with its path goes on doing so: its owner may rely on the other machines.
pub(super) fn keep_unbound(schedule: &mut ScheduleSpec, stored: &ScheduleSpec) {
    let old = &stored.job.extensions;
    if old.workdir_id.is_none() && old.workdir == schedule.job.extensions.workdir {
        Arc::make_mut(&mut schedule.job).extensions.workdir_id = None;
    }
}

/// Completes the addresses of the job, or those of the pipeline and of each step.
pub(super) fn complete_all_addresses(
    fields: &mut Map<String, Value>,
    stored: &ScheduleSpec,
) -> Result<(), Problem> {
    for (_, holder) in fields.iter_mut().filter(|(name, _)| *name == "job" || *name == "pipeline") {
        complete_addresses(holder, &stored.job.extensions.webhooks)?;
        complete_passwords(holder, &stored.job);
        for step in crate::submit::pipeline::steps(holder) {
            let same = stored
                .jobs()
                .iter()
                .find(|job| job.extensions.step.as_ref().is_some_and(|old| step["name"] == old.name));
            if let Some(job) = same {
                complete_addresses(step, &job.extensions.webhooks)?;
                complete_passwords(step, job);
            }
        }
    }
    Ok(())
}

/// Replaces each line of `packages` that is as it was shown by the stored one. A changed line gets no password, so that none goes to
/// another host. Lines that are shown alike count in their order. The definition refuses those that stay hidden.
fn complete_passwords(job: &mut Value, stored: &JobSpec) {
    let Some(packages) = &stored.extensions.packages else { return };
    let Some(Value::Array(lines)) = job.pointer_mut("/packages/requirements") else { return };
    let mut hidden: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for line in packages.lines().filter(|line| credentials(line).next().is_some()) {
        hidden.entry(without_credentials(line)).or_default().push(line);
    }
    let mut sent: BTreeMap<&String, Vec<&mut Value>> = BTreeMap::new();
    for line in lines {
        if let Some((shown, _)) = line.as_str().and_then(|text| hidden.get_key_value(text)) {
            sent.entry(shown).or_default().push(line);
        }
    }
    for (shown, lines) in sent {
        if lines.len() == hidden[shown].len() {
            for (line, whole) in lines.into_iter().zip(&hidden[shown]) {
                *line = Value::from(*whole);
            }
        }
    }
}

/// Replaces each address that is shortened as it is shown by the stored one. Several of one host count in their order.
fn complete_addresses(job: &mut Value, stored: &[Arc<Webhook>]) -> Result<(), Problem> {
    let webhooks = match job.get_mut("webhook") {
        Some(Value::Array(webhooks)) => webhooks.as_mut_slice(),
        Some(webhook) => std::slice::from_mut(webhook),
        None => return Ok(()),
    };
    // The definition refuses more than these.
    let urls = webhooks.iter_mut().take(WEBHOOKS).filter_map(url_of);
    let urls: Vec<&mut String> = urls.filter(|url| url.ends_with(HIDDEN_PATH)).collect();
    let shown: Vec<String> = urls.iter().map(|url| url.to_string()).collect();
    for (index, url) in urls.into_iter().enumerate() {
        let count = |urls: &[String]| urls.iter().filter(|other| *other == url).count();
        let same: Vec<_> = stored.iter().filter(|webhook| webhook.shown_url() == *url).collect();
        let meant = match same.as_slice() {
            // The definition refuses it as shortened.
            [] => continue,
            [only] => only,
            same if same.len() == count(&shown) => &same[count(&shown[..index])],
            same => {
                let detail = format!(
                    "has {url}, which stands for {} stored addresses: give the whole one",
                    same.len()
                );
                return Err(Problem::invalid("job.webhook", detail));
            }
        };
        url.clone_from(&meant.url);
    }
    Ok(())
}

fn url_of(webhook: &mut Value) -> Option<&mut String> {
    let url = if webhook.is_object() { webhook.get_mut("url")? } else { webhook };
    if let Value::String(url) = url { Some(url) } else { None }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn completed(webhook: Value) -> Option<Value> {
        let stored = ["https://a.test/1", "https://b.test/2", "https://a.test/3"]
            .map(|url| Arc::new(Webhook { url: url.into(), on: Vec::new(), body: None }));
        let mut fields = json!({"job": {"webhook": webhook}});
        complete_addresses(&mut fields["job"], &stored).ok()?;
        Some(fields["job"]["webhook"].take())
    }

    #[test]
    fn a_shortened_address_is_the_stored_one_unless_that_is_in_doubt() {
        assert_eq!(completed(json!("https://b.test/…")), Some(json!("https://b.test/2")));
        let sent =
            json!([{"url": "https://a.test/…", "on": ["failed"]}, "https://b.test/new", "https://a.test/…"]);
        let whole =
            json!([{"url": "https://a.test/1", "on": ["failed"]}, "https://b.test/new", "https://a.test/3"]);
        assert_eq!(completed(sent), Some(whole));
        assert_eq!(completed(json!(["https://a.test/…"])), None);
        for other in ["https://c.test/…", "http://b.test/…"] {
            assert_eq!(completed(json!(other)), Some(json!(other)), "a stored path goes to no other host");
        }
    }

    #[test]
    fn paused_is_an_order_and_the_other_state_is_dropped() {
        let order = |mut sent: Value| {
            let order = take_state(sent.as_object_mut().unwrap(), "a", 1_000).map_err(drop);
            assert!(order.is_err() || sent == json!({}), "{sent}");
            order
        };
        let name = || "a".to_string();
        assert_eq!(order(json!({"next": [], "last_job": null, "missed": 2, "recent": []})), Ok(None));
        assert_eq!(order(json!({"paused": true})), Ok(Some(ScheduleOrder::Pause { name: name() })));
        let until = |paused, second| {
            order(json!({"paused": paused, "paused_until": format!("1970-01-01T00:00:0{second}Z")}))
        };
        assert_eq!(until(true, 2), Ok(Some(ScheduleOrder::PauseUntil { name: name(), until_ms: 2_000 })));
        for resumed in [until(true, 1), until(false, 2)] {
            assert_eq!(resumed, Ok(Some(ScheduleOrder::Resume { name: name() })));
        }
        assert!(order(json!({"paused": "yes"})).is_err() && order(json!({"paused_until": "soon"})).is_err());
    }
}
