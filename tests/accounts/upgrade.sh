# shellcheck shell=bash disable=SC2016,SC2154 # the shells of people and jobs expand them; common.sh has the variables
# A cluster of the last release has accounts, and is updated while a job of anna runs.
install_new() { install "$UNDERSTUDY_BIN" "$1.bin/new" && mv "$1.bin/new" "$1.bin/understudy"; }
update() {
  install_new "$1"
  admin "$1" "understudy restart $1" >/dev/null 2>&1
  cmp "$UNDERSTUDY_BIN" "/proc/$(<"$1/.node.pid")/exe"
}
# Its result is too large for the log, so the old runner hands it to the new node as a file.
anna a "understudy submit --name running --node a --output large \
  sh 'echo before; touch $MACHINES/began; until [ -e $MACHINES/go ]; do sleep 0.1; done; seq 500000 >large; id -un'" >/dev/null
anna a 'understudy submit --name cancelled --node a -- sleep 600' >/dev/null
soon test -e began
soon processes_of anna -f '^sleep 600'
update a
says 'after all nodes are updated' anna a 'understudy shell -- true'
says 'after all nodes are updated' anna a 'understudy update --timeout 1h running'
anna a 'understudy cancel --name cancelled --yes' >/dev/null 2>&1
soon fails processes_of anna -f '^sleep 600'

# On c, the new command line and the new starter meet an old node.
install_new c
is ben ben c 'understudy exec --node c id -un'
# Each version hands the jobs of an account to the other.
is ben ben b 'understudy exec --node a id -un'
is ben ben a 'understudy exec --node b id -un'

# An old node gets all fields but the shell's. Both versions take more schedules than the role own may have later.
is "$homes/ben $(umask)" ben c "umask 027; understudy exec --node a sh -c 'echo \$HOME \$(umask)'"
machines as root c understudy slurm install "$MACHINES/c.bin" >/dev/null 2>&1
is ben ben c "sbatch --quiet --wait --array 1 --output out --wrap 'id -un'; cat out"
add_large='understudy schedule add @yearly --name large-$number sh "#$(printf %120000s)" >/dev/null'
ben a "for number in \$(seq 72); do $add_large; done"
admin a 'understudy status --verify' >/dev/null

update b
update c
soon is 0027 ben c "umask 027; understudy exec sh -c umask"
soon says 'the schedules of ben together have at most' ben a "number=\$RANDOM; $add_large"
admin a 'understudy status --verify' >/dev/null
# The old supervisor would kill its job at the request.
says 'it began before all nodes were updated*exit 255' anna b 'understudy enter running true'
says 'limit-not-confirmed*exit 1' anna b 'understudy update --timeout 1h running'
is anna anna b 'understudy shell -- id -un'
touch go
anna b 'understudy wait running' >/dev/null 2>&1
is $'before\nanna' anna b 'understudy output running'
anna b 'understudy output running --files results; seq 500000 | cmp - results/large' >/dev/null 2>&1
is succeeded attempts running
is anna anna c 'understudy exec --node c id -un'
