# shellcheck shell=bash disable=SC2016,SC2154 # the shells of people and jobs expand them; common.sh has the variables
# Two people with closed home folders use all kinds of jobs, and reach neither each other nor the keys.
for machine in a b c; do
  install "$CLIENT_TOOLS/uv" "$machine.bin/uv"
  machines as root $machine understudy slurm install "$MACHINES/$machine.bin" >/dev/null 2>&1
done
mkdir python wheels
cp -r "$SOURCE/clients/python/src/understudy" "$("$CLIENT_TOOLS/python" -c 'import cloudpickle; print(*cloudpickle.__path__)')" python
python3 "$SOURCE/crates/executor/src/executor/tests/wheel.py" wheels rates 1.0 10
chmod -R a+rX python wheels
says 'An admin of the cluster can act as every member*see each other' cat a.log

# A command, on each machine and from each.
is 'anna anna lab' anna a "understudy exec --node b -- sh -c 'umask 077; echo mine >private; echo \$(id -un) \$(id -Gn)'"
is 'anna 600' machines as root a stat -c '%U %a' "$homes/anna/private"
is "ben $homes/ben" ben b "understudy exec --node c -- sh -c 'echo \$USER \$HOME'"
is mine anna c 'understudy exec --node a cat private'
says 'not a member of the group lab*exit 1' eve a 'understudy exec true'
says 'needs the role admin' anna a 'understudy run --submitter ben -- true'

# Slurm's commands, and a job that submits a job.
anna b 'printf "#!/bin/sh\nid -un\nsbatch --wait -o inner.out --wrap \"id -un\" >/dev/null\n" >outer; sbatch --wait -o outer.out outer' >/dev/null
is $'anna\nanna\nanna' anna a 'cat outer.out inner.out; stat -c %U inner.out'

# Chunks, and files in both directions that are too large for a job or its result.
is '20 ben' ben a 'seq 20 | understudy submit --name items --each - --chunk 5 -- sh -c "id -un; : {}" >/dev/null
  understudy wait items >/dev/null; understudy output items | uniq -c | xargs'
anna a 'head -c 5000000 /dev/urandom >large; understudy run --node c --input large --output folder --output copy \
  sh "mkdir folder; cp large copy; cp large folder; chmod 600 copy; echo small >folder/small"; cmp large copy; cmp large folder/large'
is small anna a 'cat folder/small'

# Python: calls with a module that they share, and packages.
cat >python/calls.py <<'END'
import getpass, os, understudy, helper
with understudy.Cluster() as cluster:
    print(*set(cluster.map(helper.who, range(4))), len(cluster.submit(os.urandom, 2_000_000).result()))
END
echo 'def who(_): import os, pwd; return pwd.getpwuid(os.getuid()).pw_name' >python/helper.py
chmod a+r python/*.py
is 'ben 2000000' ben c 'cp "$MACHINES"/python/*.py .; PYTHONPATH="$MACHINES/python" python3 calls.py'
says 'Unauthorized*not a member of the group lab' eve c 'PYTHONPATH="$MACHINES/python" python3 -c "import understudy; understudy.Cluster().submit([\"true\"])"'
soon says 1.0 anna a 'printf -- "--no-index\n--find-links $MACHINES/wheels\nrates\n" >needs.txt; understudy exec --node b --fail-if-unsatisfiable --packages needs.txt rate'
environments() { find b.accounts -name rate -path '*/bin/*' -printf '%U\n'; }
is "$(stat -c %u "$homes/anna")" environments
admin b 'understudy disk clean --before 30d --yes' >/dev/null 2>&1
soon is '' environments

# Secrets need no sandbox, and are masked.
anna a 'echo -n s3cret-value | understudy secret set KEY' >/dev/null 2>&1
says '12 [*][*][*]' anna a "understudy run --secret KEY sh 'echo \${#KEY} \$KEY'"

# A schedule and an admin's retry run as their submitter. A job without a name runs as the guest.
anna a "understudy schedule add '@every 1s' --name tick --workdir \$HOME -- sh -c 'id -un >tick'" >/dev/null 2>&1
soon is anna anna a 'cat tick'
anna a 'understudy schedule remove tick' >/dev/null 2>&1
failed=$(ben a "understudy submit --workdir \$HOME --max-attempts 1 sh 'cat later && id -un'")
fails ben a "understudy wait $failed" >/dev/null 2>&1
ben a 'touch later'
retried=$(admin c "understudy retry $failed")
is ben ben a "understudy wait $retried >/dev/null; understudy output $retried"
is understudy-guest admin a 'understudy run -- id -un'

# No job reaches the keys, the files or the processes of others.
sleeping=$(anna a 'understudy submit --node b -- sleep 600')
soon processes_of anna -x sleep
targets="$(processes_of anna | xargs) $(<b/.node.pid)"
cat >reach <<END
for file in $MACHINES/b/.local/state/understudy/b/{token,cluster.key,secrets.key,data} $homes/anna/private /var/lib/understudy-accounts/$(stat -c %u "$homes/anna"); do
  if test -r \$file; then echo "reads \$file"; fi
done
for pid in $targets; do
  if kill -0 \$pid || cat /proc/\$pid/environ; then echo "reaches \$pid"; fi
done 2>/dev/null
python3 -c 'import socket; socket.socket(socket.AF_UNIX).connect("/run/understudy-starter")' 2>/dev/null && echo 'reaches the starter'
echo checked
END
chmod a+r reach
test -s b/.local/state/understudy/b/token
is checked ben a 'understudy exec --node b bash "$MACHINES/reach"'
says 'reads*private*reaches*checked' anna a 'understudy exec --node b bash "$MACHINES/reach"'
is ben ben a "understudy run --require 'lab=*' -- id -un"
is checked admin a 'understudy run --node b -- bash "$MACHINES/reach"'
# The mode of the socket does not stop root, so this reaches the starter's own check.
says 'lacks the right to use the starter' machines as root b python3 -c 'import socket
starter = socket.socket(socket.AF_UNIX)
starter.connect("/run/understudy-starter")
starter.send(b"anna\n")
print(starter.makefile().readline())'
anna a "understudy cancel $sleeping" >/dev/null 2>&1
soon fails processes_of anna -x sleep

# What one account lacks stops nobody else, and `why` names it.
closed=$(ben a "understudy submit --workdir $homes/anna -- true" 2>/dev/null)
for name in nobody-here eve root understudy; do admin a "understudy submit --name as-$name --submitter $name -- true" >/dev/null 2>&1; done
soon says "the job's account ben*may not enter $homes/anna" ben a "understudy why $closed"
soon says 'under the account nobody-here*an account named' admin a 'understudy why as-nobody-here'
soon says 'under the account eve*in the group lab' admin a 'understudy why as-eve'
soon says 'under the account root*never' admin a 'understudy why as-root'
soon says 'under the account understudy*never' admin a 'understudy why as-understudy'
is mine anna b "understudy run --workdir $homes/anna -- cat private"
is ben ben b 'understudy exec id -un'
