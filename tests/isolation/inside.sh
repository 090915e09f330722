# Programs begin and end in a sandbox as they do outside.
init --isolate
s=~/shared
[ "$(echo in | (cd shared; u exec --stdin ${IMAGE:+--image "$IMAGE"} cat))" = in ]
says 'exit code 7' u job "$(job=$(submit 'exit 7'); u wait "$job" >/dev/null 2>&1 || true; echo "$job")"
says SIGSEGV run 'kill -SEGV $$'
says 'memory limit' run 'x=x; for n in $(seq 28); do x=$x$x; done; sleep 60' --memory 100M

# The shell ends at once. Its command uses the grace period.
job=$(submit "sh -c 'trap \"sleep 0.5; echo saved >>$s/saved; exit\" TERM; touch $s/began; while :; do sleep 0.1; done'; true" --kill-grace 10m)
eventually test -e shared/began
u cancel "$job"
eventually grep saved shared/saved
is_idle() { ! grep -qs "UNDERSTUDY_JOB=$job" /proc/[0-9]*/environ; }
eventually is_idle

# One that ignores TERM is killed, and its processor time counts.
job=$(submit "trap '' TERM; until [ \$(cut -d' ' -f14 /proc/\$\$/stat) -gt 30 ]; do for n in \$(seq 9999); do :; done; done; setsid sleep 600 &
  touch $s/deaf; sleep 600" --kill-grace 100ms)
eventually test -e shared/deaf
u cancel "$job"
eventually is_idle
has_cpu_time() { u job "$job" --json | grep -E '"cpu_ms": ?([3-9][0-9]{2}|[0-9]{4})'; }
eventually has_cpu_time

job=$(submit "echo before; touch $s/waits; until [ -e $s/end ]; do sleep 0.1; done; echo after | tee made" --output made)
eventually test -e shared/waits
u update --timeout 1h "$job"
u restart n1
touch shared/end
u wait "$job"
[ "$(u output "$job" | xargs)" = 'before after' ]

u pipeline run pipeline/report.yaml
[ -s report.txt ]

# No process outlives its supervisor or its node.
supervisors() { ls n1/data/scratch/groups; }
node() { echo "${nodes[0]}"; }
for killed in supervisors node; do
  job=$(submit "setsid sleep 600 & touch $s/$killed; sleep 600")
  eventually test -e shared/$killed
  says 'exit 1' is_idle
  kill -KILL $($killed)
  eventually is_idle
done
