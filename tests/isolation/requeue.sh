# An isolated job on a node without a ledger keeps its private variables, and requeues itself after the leader has gone.
init --isolate --slots 0
join=$(grep -o 'join .*' <(grep '^ *understudy join' n1.log))
start n2 $join --dir n2 --slots 0 $NODE_2
start n3 $join --dir n3 --slots 0 $NODE_3
start n4 $join --ephemeral --slots 1 $NODE_4
eventually says '3 of 3 voters alive' u status
cat >shared/job <<'END'
[ "$UNDERSTUDY_ATTEMPT" = 1 ] || { module "$UNDERSTUDY_JOB_NUMBER" >done; exit; }
touch started
until [ -e go ]; do sleep 0.1; done
curl -sSf --retry 30 -X POST -H "Authorization: Bearer $UNDERSTUDY_JOB_TOKEN" "$UNDERSTUDY_JOB_SERVER/api/v1/jobs/$UNDERSTUDY_JOB/requeue" && sleep 600
END
curl -sSf -H "Authorization: Bearer $(u login --show-token)" -H 'Content-Type: application/json' "$(grep -o '127[0-9.]*:[0-9]*' <<<"$NODE_1")/api/v1/jobs" -d '{
  "class": "sh", "payload": "#!/bin/bash\n. ./job", "workdir": "'"$HOME"'/shared", "isolated": true, "credential": true, "max_attempts": 1,
  "lost_after": "5m", "private_env": {"BASH_FUNC_module%%": "() { echo loaded $1; }"}}'
eventually test -e shared/started
leader=$(u status | grep -om1 'leader n.')
kill -9 "${nodes[${leader: -1} - 1]}"
touch shared/go
eventually says 'loaded 1' cat shared/done
