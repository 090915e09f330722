# shellcheck shell=bash disable=SC2016,SC2154 # the shells of people and jobs expand them; common.sh has the variables
# What the directory service says of people, or fails to say, and what former members leave behind.
as_uid() { machines as root a setpriv --reuid "+$1" --regid lab --init-groups env -C / HOME=/nonexistent timeout 120 "${@:2}" </dev/null; }
for machine in a b c; do
  printf '%s:x:%s:64100:J\xfcrgen:/nonexistent:/bin/sh\n' 'LAB\eva' 64301 'LAB+max' 64302 4711 64303 >>$machine.passwd
done
is 'LAB\eva' as_uid 64301 understudy run -- id -un
is 'LAB+max' as_uid 64302 understudy run -- id -un
says 'not only digits*exit 1' as_uid 64303 understudy run -- id -un
says 'ended 0 open jobs' admin a "understudy people remove 'LAB\\eva' --end-work"
says 'there is no person*exit 1' admin a 'understudy people remove evva --end-work'
says 'needs the role admin' anna a 'understudy login --show-token >token; python3 -c "import ssl, sys, urllib.request as u
request = u.Request(\"https://127.0.0.1:3002/api/v1/people/ben/account\", headers={\"Authorization\": \"Bearer \" + open(\"token\").read().strip()})
try: u.urlopen(request, context=ssl._create_unverified_context())
except u.HTTPError as error: print(error.read())"'

# `disk` counts the folders of accounts. A node that starts frees what a power cut has left there.
folder=$(stat -c %u "$homes/ben")
ben a 'understudy run --node c -- true'
machines stop c
soon fails processes_of ben -f 'runner of-node'
left="c.accounts/$folder/scratch-0/attempts/left"
ben c "head -c 9000000 /dev/zero | tee $MACHINES/$left >$MACHINES/c.accounts/$folder/kept"
machines start c
soon fails test -e "$left"
job_folders() {
  admin a 'understudy disk --json' | python3 -c 'import json, sys; print(json.load(sys.stdin)["items"][2]["usage"]["job_folders_bytes"] // 1000000)'
}
soon is 9 job_folders

# On a, the directory service stops answering about groups. Who has just worked goes on, and who has not is told why.
anna a 'understudy run --node a -- true'
# An idle runner retires after a minute, and a new one needs the directory service.
anna a 'understudy submit --node a --name busy -- sleep 3600' >/dev/null
cp /usr/bin/getent getent
printf '#!/bin/sh\n[ "$1" != group ] || { touch %s/asked-$(id -u); kill -KILL $$; }\nexec %s/getent "$@"\n' "$MACHINES" "$MACHINES" | install /dev/stdin silent
machines as root a mount --bind "$MACHINES/silent" /usr/bin/getent
says 'this machine lacks an answer from its directory service*exit 1' eve a 'understudy status'

# Meanwhile ben leaves the group on b, and c loses it.
ben a 'understudy run --node b -- true'
sed 's/anna,ben/anna/' b.group >group && cat group >b.group
grep -v '^lab:' c.group >group && cat group >c.group
admin a 'understudy submit --submitter anna --node c -- true' >/dev/null 2>&1
is 'ended 0 open jobs, 0 schedules and 0 secrets of ben' admin b 'understudy people remove ben --end-work 2>&1'
soon fails processes_of ben
says "b keeps folders of former members*/var/lib/understudy-accounts/$folder" admin b 'understudy disk clean --yes'
soon says 'no job of a member can start on c: it lacks a group named lab' admin b 'understudy status'

# nslcd says "not found" while its server is down. An account that is deleted from the machine's own files is gone at once.
anna b 'understudy run --node b -- true'
printf '#!/bin/sh\n[ "$1" != passwd ] || [ "$3" = understudy ] || { touch %s/missed-$3; exit 2; }\nexec %s/getent "$@"\n' "$MACHINES" "$MACHINES" | install /dev/stdin forgetful
machines as root b mount --bind "$MACHINES/forgetful" /usr/bin/getent
works_unknown() { anna b 'understudy run --node b -- true' && test -e missed-anna; }
soon works_unknown
anna b 'understudy run --node b -- true'
touch b.passwd
soon says 'or its directory service is down' anna b 'understudy status'

# By now, the answers about anna on a are too old to be used without a new lookup.
rm -f asked-*
works_unanswered() { anna a 'understudy run --node a -- true' && test -e "asked-$(stat -c %u "$homes/understudy")"; }
soon works_unanswered
is anna anna a 'understudy run --node a -- id -un'
anna a 'understudy cancel busy' >/dev/null 2>&1
