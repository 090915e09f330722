# shellcheck shell=bash disable=SC2016 # the shells of people and jobs expand them
# A service of the last release has accounts, and is updated while a job of a member runs.
groupadd lab
useradd --create-home --shell /bin/bash --groups lab anna
/host/released init --service --accounts lab >/dev/null 2>&1
anna "cd; understudy submit --name running --here --memory 64MiB sh 'touch began; until [ -e /run/go ]; do sleep 1; done; id -un'" >/dev/null
within 120 test -e /home/anna/began

says 'its jobs continue' sudo /host/understudy join --service
cmp /host/understudy "/proc/$(systemctl show --value -p MainPID understudy)/exe"
grep -q understudy-starter /etc/needrestart/conf.d/understudy.conf
within 120 says 0027 anna 'cd; umask 027; understudy exec sh -c umask'
touch /run/go
anna 'understudy wait running' >/dev/null
says anna anna 'understudy output running'
[ "$(anna 'understudy job running --json' | jq -r '[.. | .attempts? | arrays | .[].state] | join(" ")')" = succeeded ]
