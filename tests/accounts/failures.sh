# shellcheck shell=bash disable=SC2016,SC2154 # the shells of people and jobs expand them; common.sh has the variables
# Restarts, a new leader, killed processes, a removed member and a changed admin token.

# held NAME FLAGS: a job of anna that prints numbers until the file NAME.go exists. Its first attempt leaves a stopped daemon.
held() {
  cat >"$homes/anna/$1.sh" <<END
[ -e $1.began ] || { setsid sh -c 'kill -STOP \$\$; : daemon-$1' & }
echo \$\$ >$1.began; count=0
until [ -e $1.go ]; do seq \$((count + 1)) \$((count + 100)); count=\$((count + 100)); sleep 0.05; done
echo \$count >$1.count
END
  anna a "understudy submit --name $1 --workdir \$HOME $2 -- sh $1.sh" >/dev/null
  soon test -s "$homes/anna/$1.began"
}
finish() { touch "$homes/anna/$1.go" && anna a "understudy wait $1" >/dev/null 2>&1; }
ancestor() { # of the job's shell: 1 its supervisor, 2 its runner, 3 its starter
  local pid step
  pid=$(<"$homes/anna/$1.began")
  for ((step = 0; step < $2; step++)); do pid=$(ps -o ppid= -p "$pid" | xargs); done
  echo "$pid"
}

# A restart of its node and a new leader change nothing for a job. New jobs get a new runner.
node=$(leader)
held restarted "--node $node"
runner=$(ancestor restarted 2)
admin a "understudy restart $node" >/dev/null 2>&1
[ "$(leader)" != "$node" ]
[ "$(anna a "understudy exec --node $node sh -c 'ps -o ppid= -p \$PPID'" | xargs)" != "$runner" ]
admin a "understudy restart $node" >/dev/null 2>&1
finish restarted
is succeeded attempts restarted
is "$(seq "$(<"$homes/anna/restarted.count")")" anna a 'understudy output restarted'
soon fails test -e "/proc/$runner"

# Whichever process is killed, none is left of the attempt, and the job runs again. Ben's job goes on unless the node is killed.
for victim in runner starter node; do
  other=$(ben a "understudy submit --node b --workdir \$HOME sh 'touch $victim.began; until [ -e $victim.go ]; do sleep 0.1; done'")
  held $victim '--node b'
  soon test -e "$homes/ben/$victim.began"
  soon processes_of anna -f "daemon-$victim"
  before="$(processes_of anna -f "daemon-$victim") $(ancestor $victim 0) $(ancestor $victim 1) $(ancestor $victim 2) $(ancestor $victim 3)"
  case $victim in
    runner) kill -KILL "$(ancestor runner 2)" ;;
    starter) kill -KILL "$(ancestor starter 3)" ;;
    node) kill -KILL "$(<b/.node.pid)" ;;
  esac
  for pid in $before; do soon fails grep -q '^State:.[^Z]' "/proc/$pid/status"; done
  if [ $victim = node ]; then machines start b; fi
  finish $victim
  is 'lost succeeded' attempts $victim
  touch "$homes/ben/$victim.go"
  ben a "understudy wait $other" >/dev/null 2>&1
  [ $victim = node ] || is succeeded attempts "$other"
done
soon is_whole

# A runner that is stopped holds up nobody else, and is ended after a cancel.
held stopped '--node c'
runner=$(ancestor stopped 2)
kill -STOP "$runner"
is ben ben a 'understudy exec --node c id -un'
admin a 'understudy restart c' >/dev/null 2>&1
anna a 'understudy cancel --name stopped --yes' >/dev/null 2>&1
soon fails test -e "/proc/$runner"
soon fails processes_of anna -f stopped
is anna anna a 'understudy exec --node c id -un'

# A new group reaches new jobs, and those that run go on.
held regrouped '--node c'
echo 'project:x:64199:anna' >>c.group
soon is 'anna lab project' anna a 'understudy exec --node c id -Gn'
finish regrouped
is succeeded attempts regrouped

# A command that waits outlasts the token that has signed its own.
held waited '--node a'
anna a 'understudy wait waited' >/dev/null 2>&1 &
waiting=$!
signed=$(anna a 'understudy login --show-token')
has_status() { anna "$1" "echo $signed >signed; understudy status --server https://127.0.0.1:3002 --ca-file $MACHINES/ca.pem --token-file signed"; }
install -m 644 a/.local/state/understudy/a/ca.pem ca.pem
has_status c >/dev/null
new=$(head -c 32 /dev/urandom | base64)
for machine in a b c; do
  echo "$new" | tee $machine/.local/state/understudy/$machine/token $machine/.config/understudy/logins/*/token >/dev/null
done
for machine in a b c; do soon fails has_status $machine; done
finish waited
wait $waiting

# `people remove` takes the role, and the group the right to run jobs.
ben a "$(admin a 'understudy invite --user ben --role read' 2>&1 | grep -o 'understudy login .*'); understudy logout" >/dev/null
soon says 'needs the role submit; ben has the role read' ben a 'understudy run -- true'
says 'ben is removed*can still log in, with the default role' admin a 'understudy people remove ben'
soon is ben ben a 'understudy run -- id -un'
for machine in a b c; do
  sed 's/anna,ben/anna/' $machine.group >group && cat group >$machine.group
done
for machine in a b c; do soon says 'not a member of the group lab' ben $machine 'understudy status'; done
for machine in a b c; do
  is_refused() {
    job=$(admin a "understudy submit --submitter ben --node $machine -- true" 2>/dev/null)
    says 'in the group lab' admin a "timeout 1 understudy wait $job || true; understudy why $job"
  }
  soon is_refused
done
admin a 'understudy submit --name removed --submitter ben -- true' >/dev/null 2>&1
soon says 'a member named ben in the group lab' admin a 'understudy why removed'
soon fails processes_of ben
