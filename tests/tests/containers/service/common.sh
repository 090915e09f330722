# shellcheck shell=bash
# What comes before each story in this folder. They run as root under systemd, with the program and its package in /given.
set -eux -o pipefail
export ALLOW_DEVELOPMENT_BUILD=1

eventually() {
  local end=$((SECONDS + 180))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || return 1
    sleep 0.2
  done
}
succeeds() { "$@" 2>&1 | tee /tmp/said; }
fails() { ! succeeds "$@"; }
said() { grep -F -- "$1" /tmp/said; }
# Types the commands in the last message.
obey() { grep '^  sudo ' /tmp/said | sed 's/sudo //g' | bash -ex; }
anna() { setpriv --reuid anna --regid anna --init-groups env -i HOME=/home/anna USER=anna PATH=/usr/local/bin:/usr/bin "$@"; }
node_runs() { cmp "$1" "/proc/$(systemctl show --value -p MainPID understudy)/exe"; }
# This job has a library loaded, and fails if it is interrupted. An argument names who submits it.
begin_job() {
  job=$("${1:-env}" understudy submit --at-most-once -- python3 -c 'import os, sqlite3, time
open("/tmp/began", "w").close()
while not os.path.exists("/tmp/end"): time.sleep(0.1)')
  eventually test -e /tmp/began
}
end_job() {
  touch /tmp/end
  understudy wait "$job"
  rm /tmp/began /tmp/end
}
# needrestart must have noticed the service, or the unit that is named, and left it alone.
update_library() {
  library=$(realpath /usr/lib/*/libsqlite3.so.0)
  cp "$library" "$library.new"
  mv "$library.new" "$library"
  succeeds needrestart -l -r a
  sed -n '/being deferred/,$p' /tmp/said | grep "${1:-understudy.service}"
}

eventually systemctl is-active multi-user.target
