# shellcheck shell=bash
# What all stories use.
set -eEu
# Also for a command whose errors are hidden.
exec 9>&2
trap 'echo "failed at ${BASH_SOURCE[0]##*/}:$LINENO, called at line ${BASH_LINENO[*]}: $BASH_COMMAND" >&9; grep -vE "payload:|result:|CPU usage|RAM memory" "$MACHINES"/*.log | tail -n 60 >&9' ERR
homes="$MACHINES/homes"
cd "$MACHINES"

# anna MACHINE 'COMMAND': runs it in her home folder there, without a token. admin has the login that `init` or `join` has saved.
person() { timeout 120 machines as "$1" "$2" bash -ec "$3" </dev/null; }
anna() { person anna "$@"; }
ben() { person ben "$@"; }
eve() { person eve "$@"; }
admin() { timeout 120 machines on "$1" bash -ec "$2" </dev/null; }
# soon COMMAND…: waits until it succeeds. Only the last try shows its output.
soon() {
  local end=$((SECONDS + 90))
  while [ $SECONDS -lt $end ]; do
    if (trap - ERR && "$@") >/dev/null 2>&1; then return 0; fi
    sleep 0.2
  done
  "$@"
}
fails() { ! "$@"; }
# says PATTERN COMMAND…: its output has the glob pattern. That of a failed command ends with `exit CODE`.
says() {
  local said
  said="$(trap - ERR; "${@:2}" 2>&1 || echo "exit $?")"
  [[ $said == *$1* ]] || { echo "${*:2}: expected $1, got: $said" >&2; return 1; }
}
# is TEXT COMMAND…: it succeeds, and prints exactly that.
is() {
  local said
  said="$(trap - ERR; "${@:2}")" && [ "$said" = "$1" ] && return
  echo "${*:2}: expected $1, got: $said" >&2
  return 1
}
# The states of the attempts of a job, by its id or name.
attempts() {
  admin a "understudy job $1 --json --no-warn other-users" | python3 -c 'import json, sys
jobs = json.load(sys.stdin)
print(*[attempt["state"] for attempt in (jobs[0] if isinstance(jobs, list) else jobs)["attempts"]])'
}
leader() { admin a 'understudy status --json' | python3 -c 'import json, sys; print(json.load(sys.stdin)["leader"])'; }
is_whole() { says '3 of 3 voters alive' admin a 'understudy status'; }
# The processes of an account. Machines share their process ids, but not their names of accounts.
processes_of() { pgrep -U "$(stat -c %u "$homes/$1")" "${@:2}"; }
