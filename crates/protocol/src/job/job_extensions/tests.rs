//! Encoding of the fields.

use super::*;
use crate::codec;
use crate::job::cache_rule::EarlierResult;
use crate::job::outcome::Outcome;
use crate::parents::WantedEnd;
use alloc::string::ToString;
use alloc::sync::Arc;

fn webhook() -> Arc<Webhook> {
    let body = Some("{}".to_string());
    Arc::new(Webhook { url: "http://a".to_string(), on: vec![JobState::Failed], body })
}

/// A value with all fields set but those of pipelines.
fn all(retry_of: Option<JobId>) -> JobExtensions {
    JobExtensions {
        retry_of,
        quiet_limit_ms: Some(300),
        resources: BTreeMap::from([("gpu".to_string(), 500)]),
        limits: Some(KeyLimits { key: "shop".to_string(), concurrency: Some(2), rate: Some((5, 60_000)) }),
        retry: Some(RetryRule { on: vec![FailureReason::Exit], not_exit_codes: vec![3] }),
        at_most_once: true,
        files: BTreeMap::from([("in.txt".to_string(), Bytes::from_static(b"1"))]),
        outputs: vec!["out.txt".to_string()],
        recodex: Some(Box::new(Evaluation {
            id: "j1".to_string(),
            headers: vec![("env".to_string(), "c".to_string())],
            frames: vec![3, 4],
            notify: true,
        })),
        workdir: Some("/srv/data".to_string()),
        executables: vec!["in.txt".to_string()],
        start: Some(StartTime::At(7)),
        expires: Some(StartTime::After(9)),
        after: vec![Parent { job: JobId(8), on: WantedEnd::Ended, ended: Some(JobState::Cancelled) }],
        batch: Some(JobId(9)),
        cache: Some(Box::new(CacheRule { key: [1; 32], max_age_ms: 5, answer: None })),
        webhooks: vec![webhook()],
        user: "anna".to_string(),
        client_env: BTreeMap::from([("VIRTUAL_ENV".to_string(), "/srv/venv".to_string())]),
        node_home: true,
        whole_output: true,
        clock_lead_ms: 11,
        nice: 5,
        held: true,
        stored_files: vec![crate::StoredFile {
            name: "scene".to_string(),
            kind: crate::FileKind::Plain,
            sum: crate::FileSum([2; 32]),
            bytes: 9,
        }],
        file_metadata: [("scene".to_string(), FileMetadata { mode: 0o600, mtime_ns: 1 })].into(),
        kill_grace_ms: Some(0),
        lost_after: Some(LostAfter::Auto),
        #[cfg(feature = "next-level")]
        note: Some("x".to_string()),
        ..JobExtensions::default()
    }
}

#[test]
fn who_asks_for_nothing_new_is_written_as_the_first_version_did() {
    for retry_of in [None, Some(JobId(7))] {
        let extensions = JobExtensions { retry_of, ..JobExtensions::default() };
        assert_eq!(codec::encode(&extensions), codec::encode(&retry_of));
        assert_eq!(codec::decode(&codec::encode(&retry_of)), Ok(extensions));
    }
}

#[test]
fn every_wish_reads_back_and_the_first_version_refuses_it() {
    for retry_of in [None, Some(JobId(7))] {
        let extensions = all(retry_of);
        let bytes = codec::encode(&extensions);
        assert_eq!(codec::decode(&bytes), Ok(extensions));
        assert!(codec::decode::<Option<JobId>>(&bytes).is_err());
    }
}

#[test]
fn a_folder_and_executables_keep_their_bytes() {
    let workdir = JobExtensions { workdir: Some("/a".to_string()), ..JobExtensions::default() };
    let executables = JobExtensions { executables: vec!["b".to_string()], ..JobExtensions::default() };
    assert_eq!(codec::encode(&workdir), [2, 1, 9, 2, b'/', b'a']);
    assert_eq!(codec::encode(&executables), [2, 1, 10, 1, 1, b'b']);
}

#[test]
fn times_to_start_keep_their_bytes() {
    let start = JobExtensions { start: Some(StartTime::At(5)), ..JobExtensions::default() };
    let expires = JobExtensions { expires: Some(StartTime::After(6)), ..JobExtensions::default() };
    assert_eq!(codec::encode(&start), [2, 1, 11, 0, 5]);
    assert_eq!(codec::encode(&expires), [2, 1, 12, 1, 6]);
}

#[test]
fn parents_keep_their_bytes() {
    let open = Parent { job: JobId(5), on: WantedEnd::Succeeded, ended: None };
    let ended = Parent { job: JobId(6), on: WantedEnd::Failed, ended: Some(JobState::Failed) };
    let extensions = JobExtensions { after: vec![open, ended], ..JobExtensions::default() };
    assert_eq!(codec::encode(&extensions), [2, 1, 13, 2, 5, 0, 0, 6, 1, 1, 5]);
    assert_eq!(extensions.level(), 1);
}

#[test]
fn nice_keeps_its_bytes() {
    let extensions = JobExtensions { nice: 5, ..JobExtensions::default() };
    assert_eq!((codec::encode(&extensions), extensions.level()), (vec![2, 1, 22, 5], 2));
}

#[test]
fn kill_grace_and_lost_after_keep_their_bytes() {
    let written = |kill_grace_ms, lost_after| {
        let extensions = JobExtensions { kill_grace_ms, lost_after, ..JobExtensions::default() };
        assert_eq!(extensions.level(), 3);
        codec::encode(&extensions)
    };
    assert_eq!(written(Some(0), None), [2, 1, 26, 0]);
    assert_eq!(written(None, Some(LostAfter::Auto)), [2, 1, 27, 0]);
    assert_eq!(written(None, Some(LostAfter::Fixed(9))), [2, 1, 27, 1, 9]);
}

#[test]
fn a_batch_keeps_its_bytes() {
    let extensions = JobExtensions { batch: Some(JobId(5)), ..JobExtensions::default() };
    assert_eq!((codec::encode(&extensions), extensions.level()), (vec![2, 1, 14, 5], 1));
}

#[test]
fn a_rule_for_earlier_results_keeps_its_bytes() {
    let outcome = Some(Arc::new(Outcome::success(Bytes::from_static(b"x"))));
    let written = |answer| {
        let rule = CacheRule { key: [7; 32], max_age_ms: 5, answer };
        let extensions = JobExtensions { cache: Some(Box::new(rule)), ..JobExtensions::default() };
        assert_eq!(extensions.level(), 1);
        codec::encode(&extensions)
    };
    let head = [&[2, 1, 15][..], &[7; 32], &[5]].concat();
    assert_eq!(written(None), [&head[..], &[0]].concat());
    let answer = EarlierResult { job: JobId(6), finished_wall_ms: 8, outcome: None };
    assert_eq!(written(Some(answer.clone())), [&head[..], &[1, 6, 8, 0]].concat());
    let whole = [&head[..], &[1, 6, 8, 1, 0, 1, b'x', 1, 0, 0, 0, 0, 0, 0, 0]].concat();
    assert_eq!(written(Some(EarlierResult { outcome, ..answer })), whole);
}

#[test]
fn webhooks_keep_their_bytes() {
    let extensions = JobExtensions { webhooks: vec![webhook()], ..JobExtensions::default() };
    let url = [8, b'h', b't', b't', b'p', b':', b'/', b'/', b'a'];
    let bytes = [&[2, 1, 16, 1][..], &url, &[1, 5, 1, 2, b'{', b'}']].concat();
    assert_eq!((codec::encode(&extensions), extensions.level()), (bytes, 1));
}

#[test]
fn a_job_waits_for_its_parents_first_and_then_for_its_time() {
    let parent = |ended| Parent { job: JobId(5), on: WantedEnd::Succeeded, ended };
    let state = |ended, start_ms| {
        let start = Some(StartTime::After(start_ms));
        JobExtensions { after: vec![parent(ended)], start, ..JobExtensions::default() }.first_state(100)
    };
    assert_eq!((state(None, 0), state(None, 9)), (JobState::Blocked, JobState::Blocked));
    assert_eq!(state(Some(JobState::Failed), 9), JobState::Blocked);
    let good = Some(JobState::Succeeded);
    assert_eq!((state(good, 9), state(good, 0)), (JobState::Scheduled, JobState::Queued));
}

#[test]
fn a_start_in_the_past_means_now() {
    let with = |start| JobExtensions { start: Some(start), ..JobExtensions::default() };
    assert_eq!(with(StartTime::At(100)).start_wall_ms(100), None);
    assert_eq!(with(StartTime::At(101)).start_wall_ms(100), Some(101));
    assert_eq!(with(StartTime::After(5)).start_wall_ms(100), Some(105));
    assert_eq!(JobExtensions::default().start_wall_ms(100), None);
}

#[test]
fn a_rule_names_reasons_and_excepts_exit_codes() {
    let usual = RetryRule::default_rule();
    assert!(usual.covers(FailureReason::Exit, Some(7)) && usual.covers(FailureReason::Timeout, None));
    assert!(!usual.covers(FailureReason::Signal, None) && !usual.covers(FailureReason::Memory, None));
    let rule = RetryRule { on: vec![FailureReason::Exit, FailureReason::Memory], not_exit_codes: vec![3] };
    assert!(!rule.covers(FailureReason::Exit, Some(3)) && rule.covers(FailureReason::Exit, Some(4)));
    // A program that could not be started has no exit code.
    assert!(rule.covers(FailureReason::Exit, None) && rule.covers(FailureReason::Memory, Some(3)));
}

#[test]
fn a_wish_of_a_newer_version_is_refused() {
    assert_eq!(
        codec::encode(&JobExtensions { quiet_limit_ms: Some(5), ..JobExtensions::default() }),
        [2, 1, 1, 5]
    );
    assert!(codec::decode::<JobExtensions>(&[2, 1, 99, 5]).is_err());
    assert!(codec::decode::<JobExtensions>(&[3]).is_err());
}

#[test]
fn warnings_keep_their_bytes() {
    let warnings = vec![Warning { code: "c".into(), text: "t".into() }];
    let job = JobExtensions { warnings, ..JobExtensions::default() };
    assert_eq!((codec::encode(&job), job.level()), (vec![2, 1, 43, 1, 1, b'c', 1, b't'], 4));
}

#[test]
fn what_programs_add_keeps_its_bytes() {
    let user = JobExtensions { user: "a".to_string(), ..JobExtensions::default() };
    assert_eq!(codec::encode(&user), [2, 1, 17, 1, b'a']);
    let client_env = BTreeMap::from([("a".to_string(), "b".to_string())]);
    let surroundings = JobExtensions { client_env, node_home: true, ..JobExtensions::default() };
    assert_eq!(codec::encode(&surroundings), [2, 2, 18, 1, 1, b'a', 1, b'b', 19]);
    let output = JobExtensions { whole_output: true, ..JobExtensions::default() };
    assert_eq!((codec::encode(&output), output.level()), (vec![2, 1, 20], 2));
    let corrected = JobExtensions { clock_lead_ms: 5, ..JobExtensions::default() };
    assert_eq!((codec::encode(&corrected), corrected.level()), (vec![2, 1, 21, 5], 2));
}

#[test]
fn the_client_shell_keeps_its_bytes() {
    let client_shell = Some(ClientShell { umask: 0o077, stack_bytes: 5 });
    let job = JobExtensions { client_shell, ..JobExtensions::default() };
    assert_eq!((codec::encode(&job), job.level()), (vec![2, 1, 55, 63, 5], 7));
}

#[test]
fn interactive_keeps_its_bytes() {
    let job = JobExtensions { interactive: true, ..JobExtensions::default() };
    assert_eq!((codec::encode(&job), job.level()), (vec![2, 1, 56], 7));
}

#[test]
fn updated_keeps_its_bytes() {
    let job = JobExtensions { updated: true, ..JobExtensions::default() };
    assert_eq!((codec::encode(&job), job.level()), (vec![2, 1, 57], 7));
}

#[test]
fn forced_keeps_its_bytes() {
    let forced = Some(Box::new(Forced { cache_key: Some([9; 32]), was_cached: true }));
    let job = JobExtensions { forced, ..JobExtensions::default() };
    assert_eq!((codec::encode(&job), job.level()), ([&[2, 1, 58, 1][..], &[9; 32], &[1]].concat(), 7));
}

#[test]
fn a_hold_keeps_its_bytes() {
    let held = JobExtensions { held: true, ..JobExtensions::default() };
    assert_eq!((codec::encode(&held), held.level()), (vec![2, 1, 23], 2));
}

#[test]
fn inputs_from_other_jobs_keep_their_bytes() {
    let source = InputSource { position: 1, pattern: Some("*".into()) };
    let step = Step {
        run: JobId(9),
        position: 2,
        name: "s".into(),
        needs: Vec::new(),
        after: vec![0],
        each: Some(source.clone()),
        item: Some("i".into()),
    };
    let job = JobExtensions {
        input_from: vec![source],
        step: Some(Box::new(step)),
        sections: vec![Section { offset: 5, entries: 6, files_bytes: 7 }],
        start_error: Some("e".into()),
        ..JobExtensions::default()
    };
    let bytes = b"\x02\x04\x1c\x01\x01\x01\x01*\x1d\x09\x02\x01s\0\x01\0\x01\x01\x01\x01*\x01\x01i\x1e\x01\x05\x06\x07\x1f\x01e";
    assert_eq!((&codec::encode(&job)[..], job.level()), (&bytes[..], 3));
    assert_eq!(codec::decode(bytes), Ok(job));
}

#[test]
fn isolation_image_and_secrets_keep_their_bytes() {
    let (image, secrets) = (Some("i".into()), vec!["S".into()]);
    let job = JobExtensions { isolated: true, image, secrets, ..JobExtensions::default() };
    assert_eq!((codec::encode(&job), job.level()), (vec![2, 3, 33, 34, 1, b'i', 35, 1, 1, b'S'], 3));
}

#[test]
fn private_variables_and_their_neighbours_keep_their_bytes() {
    let private_env = PrivateEnv::of(&[("A".into(), "b".into())].into());
    let job = JobExtensions {
        private_env,
        credential: true,
        shares_payload: true,
        shares_private_env: true,
        ..JobExtensions::default()
    };
    assert_eq!((codec::encode(&job), job.level()), (vec![2, 4, 37, 4, b'A', b'=', b'b', 0, 38, 39, 40], 3));
    let after = vec![Parent { job: JobId(1), on: WantedEnd::Unsuccessful, ended: None }];
    assert_eq!(JobExtensions { after, ..JobExtensions::default() }.level(), 3);
}

#[test]
fn what_a_retry_adds_keeps_its_bytes() {
    let job =
        JobExtensions { original_number: Some(7), overlays: vec!["f".into()], ..JobExtensions::default() };
    assert_eq!((codec::encode(&job), job.level()), (vec![2, 2, 41, 7, 42, 1, 1, b'f'], 3));
}

#[test]
fn the_end_of_the_grace_keeps_its_bytes() {
    let job = JobExtensions { kill_after_ms: Some(7), ..JobExtensions::default() };
    assert_eq!((codec::encode(&job), job.level()), (vec![2, 1, 48, 7], 4));
}

#[test]
fn the_nodes_that_a_retry_avoids_keep_their_bytes() {
    let job = JobExtensions { failed_on: vec![NodeId(7), NodeId(300)], ..JobExtensions::default() };
    assert_eq!((codec::encode(&job), job.level()), (vec![2, 1, 49, 2, 7, 172, 2], 5));
}

#[test]
fn the_patterns_of_exclude_keep_their_bytes() {
    let job = JobExtensions { exclude: vec!["a".into()], ..JobExtensions::default() };
    assert_eq!((codec::encode(&job), job.level()), (vec![2, 1, 50, 1, 1, b'a'], 5));
}

#[test]
fn packages_keep_their_bytes() {
    let packages = Packages { requirements: "a\n".into(), python: Some("3".into()), preferred_python: None };
    let job =
        JobExtensions { packages: Some(packages.into()), shares_packages: true, ..JobExtensions::default() };
    let bytes = vec![2, 2, 53, 2, b'a', b'\n', 1, 1, b'3', 0, 54];
    assert_eq!((codec::encode(&job), job.newer_fields().collect()), (bytes.clone(), vec![("packages", 5)]));
    assert_eq!(codec::decode(&bytes), Ok(job));
}
