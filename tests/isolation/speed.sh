# Programs a second on one node beside xargs: with the same call of bubblewrap, and without isolation.
count=2000 slots=$((2 * $(nproc)))
seq $count >items
rate() {
  local began=${EPOCHREALTIME/./}
  "$@" >/dev/null || return
  echo $((count * 1000000000 / (${EPOCHREALTIME/./} - began) / 1000))
}
by_node() { understudy submit sh $'exec "$@"\n' --arg /bin/true --arg {} --each items 2>submit.log && understudy wait latest 2>>submit.log; }
compare() {
  local round ours theirs
  for round in 1 2 3; do
    ours=$(rate by_node)
    theirs=$(rate xargs -a items -n 1 -P $slots "${@:2}")
    echo "$1: $ours programs a second, xargs $theirs, ratio $(awk "BEGIN { printf \"%.2f\", $ours / $theirs }")"
  done
}

# The options are recorded from a real job.
printf '#!/bin/sh\n[ "$1" != --args ] || cat /proc/self/fd/$2 >%s\nexec %s "$@"\n' ~/options "$(command -v bwrap)" >bin/bwrap
chmod +x bin/bwrap
start n1 init --dir n1 $NODE_1 --isolate --slots $slots
run $'exec "$@"\n' --arg /bin/true
rm bin/bwrap
mkdir -p own/{work,tmp,shm}
mapfile -d '' options < <(sed -z "s,^$HOME/n1/data/scratch/attempts/[^/]*,$HOME/own," options)
u restart n1 >/dev/null
compare isolated bwrap "${options[@]}" -- /bin/true

sed -i 's/^enabled = true/enabled = false/' n1/node.toml
u restart n1 >/dev/null
compare 'not isolated' /bin/true
