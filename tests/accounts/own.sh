# shellcheck shell=bash disable=SC2016,SC2154 # the shells of people and jobs expand them; common.sh has the variables
# With the default role own, members see only their own jobs. No node isolates.
says 'Members see only their own jobs' cat c.log
job=$(anna b 'understudy submit -- id -un')
anna c "understudy wait $job" >/dev/null 2>&1
is anna anna a "understudy output $job"
says 'exit 1' ben a "understudy output $job"
anna c "understudy schedule add '@every 1s' --name tick --workdir \$HOME -- sh -c 'id -un >tick'" >/dev/null 2>&1
soon is anna anna a 'cat tick'

# The same for a person who is invited, and keeps that role. The ledger knows their schedules as such.
says 'with the role own' ben a "$(admin a 'understudy invite --user ben' 2>"$MACHINES/invited" | grep -o 'understudy login .*')"
says 'exit 1' ben a "understudy output $job"
fails grep -q no-isolation invited
ben a "understudy schedule add '@every 1s' --name tick --workdir \$HOME -- sh -c 'id -un >tick'" >/dev/null 2>&1
soon is ben ben a 'cat tick'

# A member has no stored token, and the node may not enter her home. Neither is a reason to warn of her schedule.
is '' anna a 'mkdir work; understudy schedule add @daily --name daily --workdir $HOME/work -- true 2>&1 >/dev/null'
anna a 'understudy schedule list --json' >schedules
grep -q '"name": "anna.daily"' schedules
fails grep -q submitter_lacks_token schedules

# The guest's account is shared, so a job that gets it still needs a sandbox.
job=$(anna a 'understudy submit --require lab=sh -- true' 2>/dev/null)
says 'does not isolate jobs' anna a "understudy why $job"

# A new limit reaches the runner of the account. Nobody else finds the job, or shares its key.
job=$(anna a 'understudy submit --timeout 1h --node c -- sleep 601')
soon processes_of anna -f '^sleep 601'
says 'no such job*exit 1' ben a "understudy update --timeout 2h $job"
is updated anna b "understudy update --timeout +1h --limit-key k --limit-concurrency 1 $job"
says '"key":*"anna:k"' anna b "understudy job $job --json"
anna a "understudy cancel $job" >/dev/null
