# shellcheck shell=bash disable=SC2016,SC2154 # the shell of the node expands them; common.sh has the variables
# Prints the rate of short programs with accounts, divided by that without. Each side is one node with 8 slots, and runs /bin/echo
# for 2,000 lines. The sides take turns, and the first round does not count. Needs an optimised build.
for machine in a b c; do machines stop $machine; done
admin a 'head -c 32 /dev/urandom | base64 >token; seq 2000 >list'
sides=('' '--accounts lab')
for side in 0 1; do
  ports="--broker-port 501$side --link-port 502$side --pub-port 503$side --clients-port 504$side --workers-port 505$side"
  machines on a bash -c "exec understudy master --data data-$side --listen 127.0.0.1:400$side $ports --token-file token --allow sh --slots 8 ${sides[side]}" \
    >"side-$side.out" 2>&1 &
done
client() { echo "understudy --server http://127.0.0.1:400$1 --token-file token"; }
for side in 0 1; do soon admin a "$(client $side) run --submitter anna -- true"; done
is anna admin a "$(client 1) run --submitter anna -- id -un"

for kind in jobs chunks; do
  chunk=$([ $kind = jobs ] || echo --chunk auto)
  for round in $(seq 0 "${ROUNDS:-45}"); do
    for turn in 0 1; do
      side=$(((round + turn) % 2))
      admin a "began=\$EPOCHREALTIME
        $(client $side) submit --submitter anna --name $kind-$round --each list $chunk -- /bin/echo {} >/dev/null
        $(client $side) wait --batch $kind-$round >/dev/null
        echo $kind $round $side \$began \$EPOCHREALTIME" 2>/dev/null
    done
  done
done >measured
python3 - <<'END'
from statistics import median
times = {(kind, int(turn), int(side)): float(end) - float(began) for kind, turn, side, began, end in map(str.split, open("measured"))}
rounds = range(1, max(turn for _, turn, _ in times) + 1)
for kind in ("jobs", "chunks"):
    ratios = [times[kind, turn, 0] / times[kind, turn, 1] for turn in rounds]
    print(f"{kind}: {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")
END
