# shellcheck shell=bash disable=SC2016,SC2154 # the shells of people and jobs expand them; common.sh has the variables
# A running cluster gets accounts, by the steps of docs/accounts.md without --service.
anna a "$(admin a 'understudy invite --user anna' 2>&1 | grep -o 'understudy login .*')" >/dev/null
is understudy anna a 'understudy run -- id -un'
waited=$(anna a 'understudy submit --name waited --in 10s -- id -un')
anna a "understudy hold $waited" >/dev/null
anna a 'echo -n s3cret-value | understudy secret set KEY' >/dev/null 2>&1

# From the first converted node on, the others get no programs.
anna a "understudy submit --name running --node a sh 'touch $MACHINES/began; until [ -e $MACHINES/go ]; do sleep 0.1; done; id -un'" >/dev/null
soon test -e began
says 'change the keys' admin a 'understudy join --accounts lab'
soon is ben ben a 'understudy exec id -un'
anna a 'understudy submit --name on-b --node b -- id -un' >/dev/null 2>&1
says 'worker.accounts' anna a 'understudy why on-b'
says 'no job of a member can start on b: it has no accounts' anna a 'understudy status'
for machine in b c; do admin $machine 'understudy join --accounts lab' >/dev/null 2>&1; done
touch go
anna a "understudy release $waited; understudy wait waited on-b running" >/dev/null 2>&1
is $'anna\nanna\nunderstudy' anna a 'for job in waited on-b running; do understudy output $job; done'
says '12' anna a "understudy run --secret KEY sh 'echo \${#KEY}'"
soon is ben ben c 'understudy exec --node c id -un'
