# What all stories use.
trap 'echo "failed at ${BASH_SOURCE[0]:-}:$LINENO, called at line ${BASH_LINENO[*]}: $BASH_COMMAND" >&2; tail -n 5 ~/*.log >&2' ERR
nodes=()
trap 'kill "${nodes[@]}" 2>/dev/null && wait "${nodes[@]}" || true' EXIT
mkdir -p shared sets images

u() { timeout 90 understudy "$@"; }
run() { u run sh "$@" --max-attempts 1 ${IMAGE:+--image "$IMAGE"}; }
submit() { u submit sh "$@" --at-most-once ${IMAGE:+--image "$IMAGE"}; }
# says PATTERN COMMAND…
says() {
  local said
  said="$("${@:2}" 2>&1 || echo "[exit $?]")"
  [[ "$said" == *$1* ]] || { echo "${*:2}: expected $1, got: $said" >&2; return 1; }
}
eventually() {
  local end=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || { "$@"; return; }
    sleep 0.1
  done
}
# start NAME ARGUMENTS…: the process ends with this shell.
start() {
  understudy "${@:2}" --leash < <(exec tail --pid=$$ -f /dev/null 2>/dev/null) >"$1.log" 2>&1 &
  nodes+=($!)
  eventually grep 'may run scripts' "$1.log"
}
init() {
  start n1 init --dir n1 $NODE_1 --isolate-write "$HOME/shared" --isolate-read "$HOME/sets" ${IMAGE:+--images images} "$@"
  eventually grep 'understudy join' n1.log
}
make_image() {
  local busybox name
  busybox="$(command -v busybox)"
  mkdir -p "$1/bin"
  for name in $(ldd "$busybox" 2>/dev/null | grep -o '/[^ ]*' || true); do cp --parents "$name" "$1"; done
  cp "$busybox" "$1/bin"
  for name in $(busybox --list | grep -vx busybox); do ln -s busybox "$1/bin/$name"; done
}
[ -z "$IMAGE" ] || make_image "images/$IMAGE"
