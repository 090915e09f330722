# shellcheck shell=bash
# After the reboot: members log in, and no job is lost.
attempts() { anna "understudy job $1 --json" | jq -r '[.. | .attempts? | arrays | .[].state] | join(" ")'; }
within 600 systemctl is-active understudy
within 120 says made anna 'cd; understudy exec make'
touch /run/rebooted.go
anna 'understudy wait rebooted' >/dev/null
[ "$(attempts rebooted)" = 'lost succeeded' ]
[ "$(attempts finishing)" = succeeded ]
