# shellcheck shell=bash disable=SC2016,SC2011
# Each item of a chunk starts with empty temporary folders. A shared folder that is mounted below /tmp stays as it is.
below="$(mktemp -d '/tmp/shared XXXXXX')"
mkdir "$below/data"
init --isolate --isolate-write "$below/data"
look='ls -A /dev/shm; ls -A /tmp | grep left; ls -A "$BELOW"; stat -c %a /tmp'
leave='mkdir -p /tmp/left/in; chmod 500 /tmp/left; touch /dev/shm/left "$BELOW/left" "$BELOW/data/"{}; chmod 755 /tmp'
seq 3 | u submit sh "$look; $leave" --each - --env "BELOW=$below" --chunk 3 --name items
u wait --batch items
kept="$(ls "$below/data" | xargs)"
rm -r "$below"
says 'data 700 data 700 data 700' xargs < <(u output --batch items)
[ "$(u output --batch items | wc -l), $kept" = '6, 1 2 3' ]
