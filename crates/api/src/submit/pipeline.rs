//! `POST /pipelines`: starts a run of a pipeline. Schedules check theirs here too.

use api_types::AcceptedBatch;
use axum::body::Body;
use http_service::{Problem, ProblemKind};
use node_services::admission;
use node_services::problem;
use protocol::pipeline::RUN_IDS;
use protocol::submit::{FieldError, fingerprint, parse_pipeline, remove_client_fields};
use protocol::{Answer, JobId, Pipeline, Request, inputs, limits};
use serde_json::Value;
use system::clock::wall_ms;

use super::{batch, webhooks};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::http::{body, owners, response};
use crate::limits::APPLY_PATIENCE;

pub(crate) async fn run(context: ApiContext, call: Call, body: Body) -> Reply {
    let key = call.key().map_err(Problem::not_accepted)?;
    let (mut pipeline, fingerprint) = read(&context, &call, body).await.map_err(Problem::not_accepted)?;
    if call.flag("dry_run").map_err(Problem::not_accepted)? {
        context.confine(&mut pipeline.steps).await?;
        return dry_run(&context, &pipeline).await.map_err(Problem::not_accepted);
    }
    let mut round = pipeline.run(context.generate_ids(RUN_IDS)?);
    (round.jobs.key, round.jobs.fingerprint) = (key, fingerprint);
    let id = round.batch;
    let admitted = admission::submit(&context, Request::SubmitBatch(round), false).await?;
    match admitted.answer {
        Answer::AllAccepted { first, jobs, replayed } if !context.is_stopped() => {
            let batch = JobId(first.0.wrapping_sub(1));
            let mut reply = batch::reply(&context, Some(batch), (first, jobs as usize), false).await;
            reply.warning = admitted.warnings.unsatisfiable;
            reply.warnings = admitted.warnings.all;
            Ok(response::created(response::json(&reply), replayed))
        }
        _ => Err(problem::outcome_unknown(Some(id))),
    }
}

/// Answers as if the pipeline had been accepted, but without ids. A refusal names the step.
async fn dry_run(context: &ApiContext, pipeline: &Pipeline) -> Reply {
    let (view, mut errors) = (context.view().await?, Vec::new());
    for (position, step) in pipeline.steps.iter().enumerate() {
        let place = format!("steps[{position}]");
        errors.extend(view.ledger.quotas().excess(step).map(|why| FieldError::new(place.clone(), why)));
        for (name, _) in step.extensions.newer_fields().filter(|(_, level)| *level > view.ledger.level()) {
            errors.push(FieldError::new(format!("{place}.{name}"), "works only after all nodes are updated"));
        }
    }
    if !errors.is_empty() {
        return Err(Problem::fields(ProblemKind::Invalid, errors));
    }
    let unsatisfiable = admission::feasibility::of_batch(context, &pipeline.steps).await;
    let warning = unsatisfiable.as_ref().map(|warning| warning.text.clone());
    let of_packages = admission::packages::warnings(context, &pipeline.steps, false).await;
    let warnings = of_packages.into_iter().map(Into::into).chain(unsatisfiable).collect();
    Ok(response::json(&AcceptedBatch { warning, warnings, ..AcceptedBatch::default() }))
}

/// The pipeline of a request, and its fingerprint.
async fn read(context: &ApiContext, call: &Call, body: Body) -> Result<(Pipeline, [u8; 32]), Problem> {
    let mut value = body::json(&body::read(call.headers(), body, "body", limits::JSON_BODY_BYTES).await?)?;
    steps(&mut value).iter_mut().try_for_each(|step| owners::sign(call.caller(), step))?;
    let fields = value.as_object().ok_or_else(|| Problem::invalid("body", "must be a JSON object"))?;
    let pipeline = parse_pipeline(fields, wall_ms()).map_err(problem::submission)?;
    check(context, &pipeline, "").await?;
    steps(&mut value).iter_mut().for_each(remove_client_fields);
    Ok((pipeline, fingerprint("pipeline", &value)))
}

/// The steps of a pipeline that is not parsed yet.
pub(crate) fn steps(pipeline: &mut Value) -> &mut [Value] {
    pipeline.get_mut("steps").and_then(Value::as_array_mut).map(Vec::as_mut_slice).unwrap_or_default()
}

/// Checks the level of the cluster and all webhooks. The names of fields begin with `prefix`.
pub(crate) async fn check(context: &ApiContext, pipeline: &Pipeline, prefix: &str) -> Result<(), Problem> {
    if !context.allows(inputs::LEVEL).await {
        context.majority_view(APPLY_PATIENCE, "no majority can be reached; repeating is safe").await?;
        return Err(Problem::invalid("pipeline", "works only after all nodes are updated"));
    }
    let steps = pipeline.steps.iter().enumerate();
    let of_steps =
        steps.map(|(position, step)| (format!("{prefix}steps[{position}]."), &*step.extensions.webhooks));
    webhooks::check(context, of_steps.chain([(prefix.to_string(), &*pipeline.webhooks)]))
}
