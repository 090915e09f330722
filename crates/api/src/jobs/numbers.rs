//! Finds a job by its number.

use std::time::Duration;

use http_service::{Problem, ProblemKind};
use node::NodeView;
use node_services::problem;
use protocol::{JobId, limits, numbering};
use storage::{History, JobFilter};

use super::complete_filter;
use crate::context::ApiContext;
use crate::http::call::Call;

/// Replaces the number in the path of a request by the job's id. Other text is left for the handler to refuse.
pub(crate) async fn replace_in_path(context: &ApiContext, call: &mut Call) -> Result<(), Problem> {
    let path = call.head.uri.path();
    let found = match numbering::in_path(path) {
        Some(number) => id_of(context, call, number).await,
        None if path.starts_with("/api/v1/jobs/%") => {
            let detail = "must be the id of a job, or its number without the % sign";
            Err(Problem::field(ProblemKind::Malformed, "id", detail, Some(26)))
        }
        None => return Ok(()),
    };
    match found {
        Ok(id) => call.set_name(id.to_string()),
        Err(problem) if call.head.method.is_safe() => return Err(problem),
        Err(problem) => return Err(problem.not_accepted()),
    }
    Ok(())
}

/// This view, or a newer one if the filter has a number that it does not know.
pub(super) async fn view_for(
    context: &ApiContext,
    view: NodeView,
    filter: &JobFilter,
) -> Result<NodeView, Problem> {
    let next_number = view.ledger.numbering().number(view.ledger.last_order() + 1);
    if filter.numbers.last().is_none_or(|last| Some(*last) < next_number) {
        return Ok(view);
    }
    // Another node may have accepted that job a moment ago. As for an id, only a majority can tell that it does not exist.
    let detail = "this node does not know a job with such a number, and cannot reach a majority";
    context.majority_view(Duration::from_millis(limits::WRITE_TIMEOUT_MS), detail).await
}

/// The id of the job with this number, if the caller may see it.
async fn id_of(context: &ApiContext, call: &Call, number: u64) -> Result<JobId, Problem> {
    let submitter = call.caller().scope().map(String::from);
    let mut filter = JobFilter { numbers: [number].into(), submitter, ..JobFilter::default() };
    let view = view_for(context, context.view().await?, &filter).await?;
    complete_filter(&mut filter, None, &view.ledger)?;
    let history = context.node.handle.history.now();
    let is_complete = history.as_ref().is_none_or(History::is_complete);
    let page = storage::list_jobs(view.ledger.clone(), history, filter, None, 1).await;
    match page.map_err(|error| problem::history(&error))?.jobs.first() {
        Some(listed) => Ok(listed.job.id),
        None if is_complete => Err(Problem::new(ProblemKind::NotFound, "there is no such job")),
        None => Err(problem::incomplete()),
    }
}
