# A node that joins inherits isolation. When nodes give it up, people are warned, and isolated jobs wait.
init --isolate --slots 0
start n2 $(grep -o 'join .*' <(grep '^ *understudy join' n1.log)) --dir n2 $NODE_2
run "[ ! -e $HOME/n2/token ] && touch $HOME/shared/inherited" --isolated
[ -e shared/inherited ]
[[ "$(u status; u invite --user ann 2>&1)" != *isolated* ]]

sed -i 's/^enabled = true/enabled = false/' n2/node.toml
u restart n2
eventually says 'jobs are not isolated on n2' u status
says 'jobs of bob are not isolated on n2: they can read the admin token' u invite --user bob
job=$(submit "[ ! -e $HOME/n2/token ]" --isolated)
# A later job passes it.
run "[ -e $HOME/n2/token ]"
says 'setting isolation.enabled*n2*does not isolate jobs' u why "$job"
says 'has the image torch (setting worker.images)' submit true --image torch

sed -i 's/^enabled = false/enabled = true/' n2/node.toml
u restart n2
u wait "$job"
