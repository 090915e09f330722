//! Completes Python calls in lists. History lists the beginning of a long output, and the call is at its end.

use node::NodeView;

use crate::context::ApiContext;

/// The most jobs that are read for one list, and the most output. Further jobs are listed without their call.
const READ_JOBS: usize = 100;
const READ_BYTES: usize = 4 << 20;

pub(super) async fn add(context: &ApiContext, view: &NodeView, mut jobs: Vec<&mut api_types::Job>) {
    jobs.retain(|job| may_lack_call(job));
    let mut read_bytes = 0;
    for shown in jobs.into_iter().take(READ_JOBS) {
        if read_bytes < READ_BYTES
            && let Ok(id) = shown.id.parse()
            && let Ok(Some(job)) = context.job(view, id).await
            && let Some(result) = &job.result
        {
            shown.read_call(&result.output);
            read_bytes += result.output.len();
        }
    }
}

fn may_lack_call(job: &api_types::Job) -> bool {
    let is_long = job.result.as_ref().is_some_and(|result| result.output.is_none());
    is_long && job.is_python_call() && job.call.is_none()
}
