//! Programs that get the signal which ends their ephemeral node.

use super::*;

fn ephemeral(scratch: &Path) -> Fixture {
    Fixture::with_settings(
        ExecutorSettings { is_ephemeral: true, ..settings(scratch, BTreeMap::new()) },
        None,
    )
}

#[test]
fn an_exit_with_0_is_no_success_if_the_supervisor_gets_the_signal_too() {
    let folder = TempDir::new().unwrap();
    let fixture = ephemeral(folder.path());
    let script = "trap 'exit 0' TERM; echo $$ $PPID; while :; do sleep 0.01; done";
    for (job, is_allocation_over) in [(1, false), (2, true)] {
        fixture.executor.run(&dispatch(job, sh(script)));
        let pids = fixture.printed_pids(attempt(job), 2);
        let (program, supervisor) = (Pid::from_raw(pids[0]), Pid::from_raw(pids[1]));
        // The supervisor unblocks signals while it starts a program. A TERM would then kill it, and the attempt would be lost.
        eventually(|| stat(Path::new(PROC), pids[1]).filter(|stat| !stat.is_busy));
        // The supervisor finds the exit and its own signal at once, however slow the machine is.
        kill(supervisor, Signal::SIGSTOP).unwrap();
        kill(program, Signal::SIGTERM).unwrap();
        wait_until_gone(&pids[..1]);
        assert!(system::processes::catches_signal(Path::new(PROC), pids[0], Signal::SIGTERM as i32));
        if is_allocation_over {
            kill(supervisor, Signal::SIGTERM).unwrap();
        }
        kill(supervisor, Signal::SIGCONT).unwrap();
        let end =
            if is_allocation_over { AttemptEnd::Failure(FailureReason::Signal) } else { AttemptEnd::Success };
        assert_eq!(fixture.wait_for_end(attempt(job)).end, end);
    }
}
