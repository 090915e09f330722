# shellcheck shell=bash
# A service gets accounts by the steps of docs/accounts.md, and loses them again.
groupadd lab
useradd --create-home --shell /bin/bash --groups lab anna
/host/understudy init --service >/dev/null
says understudy understudy run -- id -un
understudy submit --name running sh 'touch /tmp/began; until [ -e /run/go ]; do sleep 1; done; id -un' >/dev/null
within 120 test -e /tmp/began

within 60 says 'change the keys*systemctl restart understudy*An admin of the cluster' sudo understudy join --service --accounts lab
says anna anna 'cd; understudy exec id -un'
touch /run/go
understudy wait running >/dev/null
says understudy understudy output running
[ "$(understudy job running --json | jq '[.. | .attempts? | arrays | .[]] | length')" = 1 ]

# The node's own settings do not change the starter's group.
sed -i 's/^accounts = .*/accounts = "anna"/' /etc/understudy/node.toml
understudy join --service >/dev/null
grep -qx ACCOUNTS=lab /etc/default/understudy

systemctl stop understudy
systemctl disable -q --now understudy-starter.socket
sed -i '/^accounts/d' /etc/understudy/node.toml
rm /etc/systemd/system/understudy.service.d/accounts.conf
sed -i /^ACCOUNTS/d /etc/default/understudy
systemctl daemon-reload
systemctl start understudy
within 120 says understudy understudy run -- id -un
fails test -e /run/understudy/login
fails says 'service of this machine' anna 'understudy status' 2>/dev/null
