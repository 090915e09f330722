//! `GET /jobs`: lists jobs in pages, newest acceptance first.

pub(crate) mod adjust;
pub(crate) mod bulk;
pub(crate) mod dependents;
pub(crate) mod enter;
pub(crate) mod failures;
pub(crate) mod job;
mod loss_causes;
pub(crate) mod numbers;
pub(crate) mod output;
mod python_calls;
pub(crate) mod retry;
pub(crate) mod summary;
pub(crate) mod time_limits;
pub(crate) mod unmet_parents;
pub(crate) mod update;
pub(crate) mod usage;
pub(crate) mod wait;
pub(crate) mod whole_output;

use std::collections::BTreeSet;

use api_types::Page;
use axum::http::HeaderValue;
use http_service::{Problem, ProblemKind};
use master::Ledger;
use node::json;
use node_services::problem;
use node_services::retry::add_runs;
use protocol::{FailureReason, JobId, JobState, NodeId, limits, submit};
use storage::{DetailFilter, EndFilter, History, JobFilter};

use super::limits::{PAGE_JOBS_DEFAULT, SEARCH_TEXT_BYTES, SEARCH_TEXTS};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::lists::list_view;
use crate::http::response;
use crate::http::response::{Reply, with_age};

pub(super) async fn list(context: ApiContext, call: Call) -> Reply {
    let mut filter = read_filter(&call)?;
    let limit = call.number("limit")?.map_or(PAGE_JOBS_DEFAULT, |limit| limit as usize);
    let below = call.get("after").map(read_cursor).transpose()?;
    let view = numbers::view_for(&context, list_view(&context, &call).await?, &filter).await?;
    complete_filter(&mut filter, call.get("node"), &view.ledger)?;
    let history = context.node.handle.history.now();
    let is_complete = history.as_ref().is_none_or(History::is_complete);
    let page = storage::list_jobs(view.ledger.clone(), history, filter, below, limit).await;
    let page = page.map_err(|error| problem::history(&error))?;
    let mut items: Vec<_> = page.jobs.iter().map(|listed| json::listed_job(listed, &view)).collect();
    usage::add(&context, &view, items.iter_mut().collect()).await;
    add_runs(&context, &view, items.iter_mut().collect()).await;
    python_calls::add(&context, &view, items.iter_mut().collect()).await;
    let next = page.next.map(cursor);
    let mut response = response::json(&Page { items, next, rev: view.ledger.rev().to_string() });
    if !is_complete {
        let incomplete = HeaderValue::from_static("incomplete");
        response.headers_mut().insert("x-understudy-history", incomplete);
    }
    Ok(with_age(response, Some(view.leaderless_ms).filter(|age_ms| *age_ms > 0)))
}

/// Returns the cursor that continues a list below this position in the order of acceptance.
pub(super) fn cursor(below: u64) -> String {
    format!("o{below:x}")
}

pub(super) fn read_cursor(text: &str) -> Result<u64, Problem> {
    text.strip_prefix('o')
        .filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()))
        .and_then(|digits| u64::from_str_radix(digits, 16).ok())
        .ok_or_else(|| Problem::invalid("after", "must be the `next` of an earlier page"))
}

pub(super) fn read_filter(call: &Call) -> Result<JobFilter, Problem> {
    let mut states = Vec::new();
    for word in call.all("state").flat_map(|list| list.split(',')) {
        let state = JobState::ALL.into_iter().find(|state| state.name() == word);
        states.push(state.ok_or_else(|| no_state(word))?);
    }
    let mut labels = Vec::new();
    for label in call.all("label") {
        if labels.len() == limits::LABELS {
            let most = limits::LABELS as u64;
            return Err(Problem::field(ProblemKind::Invalid, "label", "comes too often", Some(most)));
        }
        let (name, value) =
            label.split_once('=').ok_or_else(|| Problem::invalid("label", "must be name=value"))?;
        labels.push((name.to_string(), value.to_string()));
    }
    let submitter = call.get("submitter").or(call.caller().scope());
    if call.caller().scope().is_some_and(|own| Some(own) != submitter) {
        return Err(call.caller().refusal("naming another submitter", http_service::Role::Read));
    }
    Ok(JobFilter {
        states,
        class: call.get("class").map(str::to_string),
        batch: call.get("batch").map(read_batch).transpose()?,
        labels,
        submitter: submitter.map(str::to_string),
        user: call.get("user").map(str::to_string),
        texts: texts(call)?,
        printed: printed(call)?,
        reasons: reasons(call)?,
        from_ms: time(call, "from")?,
        to_ms: time(call, "to")?,
        end: read_end(call)?,
        details: read_details(call)?,
        numbers: read_numbers(call)?,
        orders: BTreeSet::new(),
    })
}

/// Leaves out the node, which only a ledger can name: see [`complete_filter`].
fn read_details(call: &Call) -> Result<DetailFilter, Problem> {
    let too_many = |name, most: usize| {
        Problem::field(
            ProblemKind::Invalid,
            name,
            format!("may have at most {most} values"),
            Some(most as u64),
        )
    };
    let ids = || call.all("id").flat_map(|list| list.split(','));
    if ids().count() > limits::PAGE_JOBS {
        return Err(too_many("id", limits::PAGE_JOBS));
    }
    if call.all("search").count() > SEARCH_TEXTS {
        return Err(too_many("search", SEARCH_TEXTS));
    }
    if call.all("search").any(|text| !(1..=SEARCH_TEXT_BYTES).contains(&text.len())) {
        let detail = format!("must have 1 to {SEARCH_TEXT_BYTES} bytes");
        return Err(Problem::field(ProblemKind::Invalid, "search", detail, Some(SEARCH_TEXT_BYTES as u64)));
    }
    let id = |text: &str| {
        text.parse().map_err(|_| Problem::invalid("id", "must be ids of jobs, separated by commas"))
    };
    let rev = |text: &str| {
        text.parse().map_err(|_| Problem::invalid("unchanged_since", "must be the `rev` of an answer"))
    };
    Ok(DetailFilter {
        ids: ids().map(id).collect::<Result<_, _>>()?,
        node: None,
        held: call.get("held").map(|_| call.flag("held")).transpose()?,
        search: call.all("search").map(str::to_lowercase).collect(),
        unchanged_since: call.get("unchanged_since").map(rev).transpose()?,
    })
}

fn read_numbers(call: &Call) -> Result<BTreeSet<u64>, Problem> {
    let numbers: Option<BTreeSet<u64>> =
        call.all("number").flat_map(|list| list.split(',')).map(|text| text.parse().ok()).collect();
    let most = limits::PAGE_JOBS;
    numbers.filter(|numbers| numbers.len() <= most).ok_or_else(|| {
        let detail = format!("must be up to {most} numbers of jobs, separated by commas");
        Problem::field(ProblemKind::Invalid, "number", detail, Some(most as u64))
    })
}

/// Adds what only a ledger knows: the node with this name, and the jobs with the wanted numbers.
pub(super) fn complete_filter(
    filter: &mut JobFilter,
    node: Option<&str>,
    ledger: &Ledger,
) -> Result<(), Problem> {
    let orders = filter.numbers.iter().filter_map(|number| ledger.numbering().order(*number));
    filter.orders = orders.filter(|order| *order <= ledger.last_order()).collect();
    filter.details.node = node_named(node, ledger)?;
    Ok(())
}

fn node_named(name: Option<&str>, ledger: &Ledger) -> Result<Option<NodeId>, Problem> {
    let Some(name) = name else { return Ok(None) };
    let meant =
        || submit::suggestion(name, ledger.members().map(|member| member.name.as_str()).collect::<Vec<_>>());
    let unknown = || Problem::invalid("node", format!("must be the name of a node{}", meant()));
    ledger.member_named(name).map(|member| Some(member.id)).ok_or_else(unknown)
}

fn read_end(call: &Call) -> Result<EndFilter, Problem> {
    let no_key = |()| Problem::invalid("cause", "must be the key of a cause, as /api/v1/failures gives it");
    Ok(EndFilter {
        cause: call.get("cause").map(str::parse).transpose().map_err(no_key)?,
        retried: call.get("retried").map(|_| call.flag("retried")).transpose()?,
        from_ms: time(call, "ended_from")?,
        as_of: call.number("as_of")?,
        own_retries: None,
    })
}

fn read_batch(text: &str) -> Result<JobId, Problem> {
    let id = text.parse();
    id.map_err(|_| Problem::invalid("batch", "must be the id of a batch"))
}

/// Texts of which a job must have all.
fn texts(call: &Call) -> Result<Vec<String>, Problem> {
    let texts: Vec<String> = call.all("q").filter(|text| !text.is_empty()).map(str::to_lowercase).collect();
    if texts.len() > limits::LABELS {
        let most = limits::LABELS as u64;
        return Err(Problem::field(ProblemKind::Invalid, "q", "comes too often", Some(most)));
    }
    Ok(texts)
}

/// Texts of which a job must have printed all. An empty one, as from an unset variable, must not select every job.
fn printed(call: &Call) -> Result<Vec<String>, Problem> {
    let refuse = |detail: String, limit: usize| {
        Problem::field(ProblemKind::Invalid, "text", detail, Some(limit as u64))
    };
    if call.all("text").count() > SEARCH_TEXTS {
        return Err(refuse(format!("may come at most {SEARCH_TEXTS} times"), SEARCH_TEXTS));
    }
    if call.all("text").any(|text| !(1..=SEARCH_TEXT_BYTES).contains(&text.len())) {
        return Err(refuse(format!("must have 1 to {SEARCH_TEXT_BYTES} bytes"), SEARCH_TEXT_BYTES));
    }
    Ok(call.all("text").map(str::to_lowercase).collect())
}

/// Reasons for one of which a job must have failed.
fn reasons(call: &Call) -> Result<Vec<FailureReason>, Problem> {
    let words = FailureReason::ALL.map(FailureReason::name);
    let mut reasons = Vec::new();
    for word in call.all("reason").flat_map(|list| list.split(',')) {
        let Some(reason) = FailureReason::ALL.into_iter().find(|reason| reason.name() == word) else {
            let detail = format!("must be one of {}{}", words.join(", "), submit::suggestion(word, words));
            return Err(Problem::invalid("reason", detail));
        };
        reasons.push(reason);
    }
    reasons.sort_unstable();
    reasons.dedup();
    Ok(reasons)
}

/// Reads a time, or how long ago it was: `2027-03-01T02:30:00Z` or `-15m`.
pub(super) fn time(call: &Call, name: &str) -> Result<Option<u64>, Problem> {
    let Some(text) = call.get(name) else { return Ok(None) };
    let time = system::clock::parse_moment(text, system::clock::wall_ms());
    let detail = "must be a time such as 2027-03-01T02:30:00Z, or how long ago it was, such as -15m";
    time.map(Some).ok_or_else(|| Problem::invalid(name, detail))
}

/// Names that other queues use for these states, for suggestions in errors.
const OTHER_WORDS: [(&str, JobState); 14] = [
    ("held", JobState::Queued),
    ("waiting", JobState::Queued),
    ("pending", JobState::Queued),
    ("active", JobState::Running),
    ("started", JobState::Running),
    ("delayed", JobState::Scheduled),
    ("retrying", JobState::Scheduled),
    ("done", JobState::Succeeded),
    ("completed", JobState::Succeeded),
    ("finished", JobState::Succeeded),
    ("success", JobState::Succeeded),
    ("error", JobState::Failed),
    ("failure", JobState::Failed),
    ("canceled", JobState::Cancelled),
];

fn no_state(typed: &str) -> Problem {
    let words = JobState::ALL.map(JobState::name);
    let other = OTHER_WORDS.iter().find(|(word, _)| typed.eq_ignore_ascii_case(word));
    let meant = other.map(|(_, state)| state.name()).or_else(|| submit::nearest(typed, words));
    let meant = meant.map_or_else(String::new, |word| format!("; did you mean {word}?"));
    let detail = format!("must be one of {}{meant}", words.join(", "));
    Problem::invalid("state", detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::call::tests::list;

    #[test]
    fn a_state_that_does_not_exist_names_the_one_that_was_meant() {
        for (typed, meant) in [("waiting", "queued"), ("Runing", "running"), ("canceled", "cancelled")] {
            let refused = read_filter(&list(&format!("state={typed}")).unwrap()).err().unwrap();
            assert!(format!("{refused:?}").contains(&format!("did you mean {meant}?")), "{refused:?}");
        }
    }

    #[test]
    fn a_time_is_a_moment_or_a_distance() {
        let filter = |query: &str| read_filter(&list(query).unwrap());
        let moment = filter("from=2027-03-01T02:30:00Z&to=2027-03-01T03:30:00%2B01:00").ok().unwrap();
        assert_eq!((moment.from_ms, moment.to_ms), (Some(1_803_868_200_000), Some(1_803_868_200_000)));
        let from_ms = filter("from=-15m").ok().unwrap().from_ms.unwrap();
        let ago_ms = system::clock::wall_ms() - from_ms;
        assert!((900_000..960_000).contains(&ago_ms), "{ago_ms}");
        assert!(filter("from=yesterday").is_err() && filter("to=15m").is_err());
        assert_eq!(filter("q=A&q=&q=b").ok().unwrap().texts, ["a", "b"]);
    }

    #[test]
    fn a_cursor_reads_back_and_nothing_else_does() {
        assert_eq!(read_cursor(&cursor(42)).ok(), Some(42));
        for bad in ["", "o", "42", "o+2a", "o10000000000000000"] {
            assert!(read_cursor(bad).is_err(), "{bad}");
        }
    }
}
