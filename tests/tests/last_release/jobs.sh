# shellcheck shell=bash
# Jobs of every kind, for the comparison of two command lines. `u` is the command line. Each id is kept in the file `ids`.
export USER=anna

keep() { echo "$1=$2" >>ids && declare -g "$1=$2"; }
settle() { u wait "$@" >/dev/null || [ $? = 3 ]; }

ended_jobs() {
  keep good "$(u submit --name good --output out sh 'echo "{\"n\": 1}" | tee out; echo said >&2')"
  keep bad "$(u submit --name bad --max-attempts 1 sh 'echo bad; exit 7')"
  keep follower "$(u submit --after "${bad:?}" echo follower)"
  keep flaky "$(u submit --name flaky --here --max-attempts 1 sh 'cat repaired')"
  settle "${flaky:?}"
  keep twin "$(u submit --name twins --max-attempts 1 -- false)"
  settle "${twin:?}"
  u submit --name twins echo second >/dev/null
  keep batch "$(seq 3 | u submit --each - --name items --print-batch --here --max-attempts 1 sh 'echo {}; [ {} != 2 ] || cat repaired')"
  keep broken "$(seq 3 | u submit --each - --name broken --print-batch --max-attempts 1 sh 'echo {}; [ {} = 2 ]')"
  keep chunks "$(seq 5 | u submit --each - --chunk 2 --name chunks --print-batch --max-attempts 1 sh 'echo {}; [ {} != 3 ]')"
  settle "${batch:?}" "${broken:?}" "${chunks:?}"
  keep chunk "$(u jobs --batch "$chunks" | awk 'NR == 3 { print $1 }')"
  echo repaired >repaired
  u retry "$flaky" "$batch" >/dev/null
  cat >flow.yml <<'YAML'
name: flow
steps:
  count:
    run: seq 3 | tee numbers
    outputs: numbers
  report:
    needs: count
    run: sort -r numbers | tee report
    outputs: report
YAML
  keep run "$(u pipeline run --detach flow.yml)"
  u schedule add --name nightly --timezone UTC '0 0 29 2 *' -- echo night >/dev/null
  u schedule add --name idle --timezone UTC '0 0 29 2 *' -- true >/dev/null
  settle "${run:?}"
  u schedule run nightly >/dev/null
  keep berts "$(USER=bert u submit --name berts --max-attempts 1 sh 'echo bert; false')"
  USER=bert u submit --name good echo other >/dev/null
  u submit --name both echo single >/dev/null
  seq 2 | u submit --each - --name both echo {} >/dev/null
  u submit --name last echo last >/dev/null
  settle --since 1h
}

# Four jobs run, and all others keep waiting because the node is drained.
open_jobs() {
  keep runs "$(u submit --name runs -- sleep 600)"
  u submit --name runs -- sleep 600 >/dev/null
  keep running "$(seq 2 | u submit --each - --name running --print-batch -- sleep '60{}')"
  until [ "$(u jobs --state running | wc -l)" = 5 ]; do
    [ $SECONDS -lt 120 ]
    sleep 0.05
  done
  u drain self >/dev/null
  keep waits "$(u submit --name waits echo waits)"
  keep later "$(u submit --in 1h echo later)"
  for _ in 1 2; do keep waiting "$(seq 2 | u submit --each - --name waiting --print-batch echo {})"; done
  keep others "$(seq 2 | USER=bert u submit --each - --name others --print-batch echo {})"
  keep other "$(USER=bert u submit echo other)"
  u submit echo newest >/dev/null
}
