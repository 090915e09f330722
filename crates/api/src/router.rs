//! Makes the router from the list of routes.

use api_types::{Operation, ROUTES, Route};
use axum::body::Body;
use axum::extract::{RawPathParams, Request, State};
use axum::routing::{MethodFilter, any, get, on, post};
use axum::{Extension, Router};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http_service::{unknown, wrong_method};
use node_services::admission::workdir::survey;

use crate::batches::retry::retry as retry_batch;
use crate::batches::summary::summary as summary_of_batch;
use crate::cluster::{digest, health, membership, nodes, status, transfer};
use crate::context::ApiContext;
use crate::disk::DiskRequest;
use crate::http::call::Call;
use crate::http::forwarding::{self, Need, Place};
use crate::http::owners;
use crate::http::response::Reply;
use crate::jobs::{adjust, bulk, enter, job, retry, summary, time_limits, update, usage};
use crate::people::{self, admission, invitations};
use crate::submit::{batch, webhooks};
use crate::{alerts, backup, batches, disk, events, files, jobs, logs, messages, schedules, submit};

type Handler = fn(ApiContext, Call, Body) -> BoxFuture<'static, Reply>;

/// The handler of an operation. `None` for those that every process has.
#[expect(clippy::too_many_lines, reason = "a table")]
fn handler(operation: Operation) -> Option<Handler> {
    use Operation::*;
    Some(match operation {
        SubmitJob => |context, call, body| submit::submit(context, call, body).boxed(),
        ListJobs => |context, call, _| jobs::list(context, call).boxed(),
        SubmitBatch => |context, call, body| batch::submit(context, call, body).boxed(),
        RunPipeline => |context, call, body| submit::pipeline::run(context, call, body).boxed(),
        WaitForJobs => |context, call, body| crate::jobs::wait::wait(context, call, body).boxed(),
        RunJob => |context, call, body| crate::submit::run::run(context, call, body).boxed(),
        SummarizeJobs => |context, call, _| summary::get(context, call).boxed(),
        RetryJobs | ResubmitJobs => |context, call, body| bulk::retry(context, call, body).boxed(),
        CancelJobs => |context, call, _| bulk::cancel(context, call).boxed(),
        HoldJobs | ReleaseJobs | SetPriorities => {
            |context, call, body| adjust::all(context, call, body).boxed()
        }
        HoldJob | ReleaseJob | SetPriority | RequeueJob => {
            |context, call, body| adjust::one(context, call, body).boxed()
        }
        UpdateJobs => |context, call, body| update::all(context, call, body).boxed(),
        UpdateJob => |context, call, body| update::one(context, call, body).boxed(),
        GetJob => |context, call, _| job::get(context, call).boxed(),
        GetOutput => |context, call, _| job::output(context, call).boxed(),
        GetStreams => |context, call, _| job::streams::get(context, call).boxed(),
        GetCurves => |context, call, _| job::curves::get(context, call).boxed(),
        GetDependencies => |context, call, _| job::dependencies::get(context, call).boxed(),
        GetFields => |context, call, _| job::fields(context, call).boxed(),
        ListRetries => |context, call, _| job::retries(context, call).boxed(),
        GetPayload => |context, call, _| job::payload(context, call).boxed(),
        GetFile => |context, call, _| job::file(context, call).boxed(),
        GetResultFiles => |context, call, _| files::results::of_job(context, call).boxed(),
        GetBatchFiles => |context, call, _| files::results::of_batch(context, call).boxed(),
        GetBatchTable => |context, call, _| batches::results::table(context, call).boxed(),
        SortItems => |context, call, _| batches::table::get(context, call).boxed(),
        ListItems => |context, call, _| batches::items::list(context, call).boxed(),
        ListPictures => |context, call, _| files::pictures::list(context, call).boxed(),
        GetFileRoom => |context, call, _| files::room(context, call).boxed(),
        GetStoredFile => |context, call, _| files::get(context, call).boxed(),
        PostFile | PutFile | UploadFile => |context, call, body| files::upload(context, call, body).boxed(),
        ExplainJob => |context, call, _| job::why(context, call).boxed(),
        ListJobLogs => |context, call, _| logs::of_job(context, call).boxed(),
        SearchRecentLogs => |context, call, _| logs::recent(context, call).boxed(),
        SearchLogs => |context, call, _| logs::of_all(context, call).boxed(),
        OpenChannel => |context, call, body| enter::open(context, call, body).boxed(),
        ConnectChannel => |context, call, _| enter::stream(context, call).boxed(),
        CancelJob => |context, call, _| submit::cancel(context, call).boxed(),
        RetryJob | ResubmitJob => |context, call, body| retry::one(context, call, body).boxed(),
        ListFailures => |context, call, _| crate::jobs::failures::list(context, call).boxed(),
        GetSeries => |context, call, _| crate::series::get(context, call).boxed(),
        GetUsage => |context, call, _| crate::cluster::usage::get(context, call).boxed(),
        ListBatches => |context, call, _| batches::list(context, call).boxed(),
        GetBatch => |context, call, _| batches::get(context, call).boxed(),
        GetBatchSummary => |context, call, _| summary_of_batch(context, call).boxed(),
        CancelBatch => |context, call, _| batches::cancel(context, call).boxed(),
        RetryBatch | ResubmitBatch => |context, call, body| retry_batch(context, call, body).boxed(),
        CreateSchedule => |context, call, body| schedules::create(context, call, body).boxed(),
        ListSchedules => |context, call, _| schedules::list(context, call).boxed(),
        GetSchedule => |context, call, _| schedules::get(context, call).boxed(),
        PutSchedule => |context, call, body| schedules::put(context, call, body).boxed(),
        RemoveSchedule => |context, call, _| schedules::remove(context, call).boxed(),
        RunSchedule => |context, call, _| schedules::run(context, call).boxed(),
        PauseSchedule | ResumeSchedule => |context, call, _| schedules::set_paused(context, call).boxed(),
        ListScheduleRuns => |context, call, _| schedules::runs::list(context, call).boxed(),
        PreviewSchedule => |_, call, _| schedules::preview::get(call).boxed(),
        GetAlerts => |context, _, _| alerts::get(context).boxed(),
        SetAlerts => |context, call, body| alerts::set(context, call, body).boxed(),
        RemoveAlerts => |context, call, _| alerts::remove(context, call).boxed(),
        TestAlerts => |context, call, _| alerts::test(context, call).boxed(),
        TestWebhook => |context, call, body| webhooks::test(context, call, body).boxed(),
        GetCaller => |_, call, _| owners::identity(call).boxed(),
        ListPeople => |context, _, _| people::list(context).boxed(),
        AddToken => |context, call, body| people::add(context, call, body).boxed(),
        RemovePerson => |context, call, _| people::remove(context, call).boxed(),
        GetAccount => |context, call, _| people::account(context, call).boxed(),
        ListSecrets => |context, call, _| people::secrets::list(context, call).boxed(),
        SetSecret => |context, call, body| people::secrets::set(context, call, body).boxed(),
        RemoveSecret => |context, call, _| people::secrets::remove(context, call).boxed(),
        CreateInvitation => |context, call, body| invitations::create(context, call, body).boxed(),
        ListInvitations => |context, _, _| invitations::list(context).boxed(),
        WithdrawInvitation => |context, call, _| invitations::withdraw(context, call).boxed(),
        GetStatus => |context, call, _| status::get(context, call).boxed(),
        ListNodes => |context, _, _| nodes::list(context).boxed(),
        ListLosses => |context, _, _| crate::cluster::losses::list(context).boxed(),
        GetNode => |context, call, _| nodes::one(context, call).boxed(),
        ForgetNode => |context, call, _| nodes::forget(context, call).boxed(),
        DrainNode | UndrainNode => |context, call, _| nodes::set_draining(context, call).boxed(),
        RestartNode => |context, call, _| crate::cluster::restart::restart(context, call).boxed(),
        StopNode | ResumeNode => |context, call, _| nodes::set_stopped(context, call).boxed(),
        GetProgress => |context, _, _| nodes::progress(context).boxed(),
        GetDigest => |context, call, _| digest::digest(context, call).boxed(),
        ListDisks => |context, _, _| disk::list(context).boxed(),
        CleanDisks => |context, call, _| disk::clean(context, call).boxed(),
        GetDisk => |context, call, _| disk::one(context, call, DiskRequest::Show).boxed(),
        ShrinkDisk => |context, call, _| disk::one(context, call, DiskRequest::Shrink).boxed(),
        GetBackup => |context, call, _| backup::get(context, call).boxed(),
        TransferLeadership => |context, call, body| transfer::transfer(context, call, body).boxed(),
        FollowEvents => |context, call, _| events::events(context, call).boxed(),
        ListViews => |context, _, _| messages::all(context).boxed(),
        GetView => |context, call, _| messages::one(context, call).boxed(),
        PublishMessage => |context, call, body| messages::post_message(context, call, body).boxed(),
        CheckReadiness => |context, call, _| health::readyz(context, call).boxed(),
        GetMetrics => |context, _, _| health::metrics(context).boxed(),
        CheckLiveness | GetOwnLog | ToggleStop | GetDescription => return None,
    })
}

/// Calls the handler, or forwards the request.
async fn answer(
    context: ApiContext,
    route: &'static Route,
    handler: Handler,
    path: Vec<String>,
    request: Request,
) -> Reply {
    let name = path.first().map_or("", String::as_str);
    let caller = http_service::Caller::of(request.extensions());
    let context = context.for_caller(caller);
    let need = match forwarding::need_of(&context, route.operation, request.headers(), name) {
        Need::Nothing if caller.scope().is_some() => owners::need_of_own(route.operation, &request)?,
        need => need,
    };
    // Boxed to keep the future of every request small.
    let place = match forwarding::place_now(&context, need) {
        Some(place) => place,
        None => Box::pin(forwarding::wait_for_place(&context, need)).await?,
    };
    let _guard = match place {
        Place::Here(guard) => guard,
        Place::At(replicas) => return Ok(Box::pin(forwarding::forward(&context, request, replicas)).await),
    };
    let (head, body) = request.into_parts();
    let mut call = Call::read(route, head, path)?;
    call.need = need;
    if need == Need::Ledger && route.path.starts_with("/api/v1/jobs/{id}") && call.id().is_err() {
        Box::pin(jobs::numbers::replace_in_path(&context, &mut call)).await?;
    }
    if call.caller().scope().is_some() && need == Need::Ledger {
        Box::pin(owners::check_scope(&context, &mut call)).await?;
    }
    if call.caller().only_submitter().is_some() && need == Need::Ledger {
        Box::pin(owners::check(&context, &call)).await?;
    }
    handler(context, call, body).await
}

/// Lists full paths, because a nested router copies the path of every request.
pub(super) fn router(context: ApiContext) -> Router {
    let add = |router: Router<ApiContext>, route: &'static Route| {
        let Some(handler) = handler(route.operation) else { return router };
        let method = match route.method {
            "POST" => MethodFilter::POST,
            "PUT" => MethodFilter::PUT,
            "DELETE" => MethodFilter::DELETE,
            _ => MethodFilter::GET,
        };
        let handle = move |State(context), path: RawPathParams, request: Request| {
            answer(
                context,
                route,
                handler,
                path.iter().map(|(_, value)| value.to_string()).collect(),
                request,
            )
            .map(|reply| (Extension(route.operation), reply))
        };
        router.route(route.path, on(method, handle))
    };
    ROUTES
        .iter()
        .fold(Router::new(), add)
        .route(membership::JOIN_PATH, post(membership::join))
        .route(node::membership::JOIN_EPHEMERAL_PATH, post(membership::join_ephemeral))
        .route(membership::CLUSTER_PATH, get(membership::cluster))
        .route(http_service::invitation::ADMISSION_PATH, post(admission::admit))
        .route(http_service::CERTIFICATE_PATH, post(admission::sign))
        .route(http_service::PEOPLE_PATH, get(people::share))
        .route(schedules::runnable::PATH, get(schedules::runnable::get))
        .route(survey::PATH, get(schedules::runnable::workdir))
        .route(usage::PATH, get(usage::get))
        .route(time_limits::PATH, get(time_limits::get))
        .route("/api/{*rest}", any(unknown))
        .method_not_allowed_fallback(wrong_method)
        .with_state(context)
}
