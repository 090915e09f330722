# Without bubblewrap or namespaces a node does not start. If they go later, its jobs wait.
node="$HOME/bin/understudy master --data data $NODE_1"
says 'install the package bubblewrap*exit 2' bwrap --dev-bind / / --tmpfs /usr/bin --setenv PATH /usr/bin $node --isolate
says 'install Apptainer*exit 2' bwrap --dev-bind / / --tmpfs /usr/bin --setenv PATH /usr/bin $node --images images
# The limit is that of a new namespace, not the machine's.
without_namespaces() { timeout 90 unshare -Ur sh -c 'echo 0 >/proc/sys/user/max_user_namespaces && exec "$@"' sh "$@"; }
says 'cannot isolate jobs here*user.max_user_namespaces*exit 2' without_namespaces $node --isolate
says 'cannot isolate jobs here*exit 2' without_namespaces understudy init --dir n1 $NODE_1 --isolate
[ ! -e n1 ]
says "isolation.read*would show $HOME/data*exit 2" u config check --data data --isolate --isolate-read ~
says 'is reserved*exit 2' u config check --header understudy.isolates=on

real=$(command -v bwrap)
launcher() { printf '#!/bin/bash\n%s\n' "$1" >bin/new; chmod +x bin/new; mv bin/new bin/bwrap; }
touch empty.toml
launcher "exec $real \"\${@:1:4}\" --ro-bind $HOME $HOME \"\${@:5}\""
# Only below /tmp can a further folder be mounted.
[[ $HOME != /tmp/* ]] || says "a job could read $HOME/empty.toml*exit 2" u config check --config empty.toml --isolate

launcher "exec $real \"\$@\""
touch own-script; chmod +x own-script
init --isolate --script own-script --class unshared
# That is the fault of the job, so the node goes on.
says 'own-script*could not be started in isolation' u run unshared '' --max-attempts 1
launcher "exec unshare -Ur sh -c 'echo 0 >/proc/sys/user/max_user_namespaces && exec \"\$@\"' sh $real \"\$@\""
job=$(u submit sh "touch $HOME/shared/ran" --max-attempts 1)
eventually says 'n1 takes no jobs: it lacks a working bubblewrap' u status
[ ! -e shared/ran ]
launcher "exec $real \"\$@\""
u wait "$job"

sed -i 's/^enabled = true/enabled = false/' n1/node.toml
u restart n1
eventually says 'isolates jobs (setting isolation.enabled)' submit true --isolated
