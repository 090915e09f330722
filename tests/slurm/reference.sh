# shellcheck shell=bash
# Sourced by the scripts that start Debian's Slurm. It starts the script again in namespaces, with a temporary folder `$work`.

# Slurm listens on all addresses, so it gets a network of its own. All processes end with the first one of the namespace.
namespaces=(unshare --net --uts --pid --fork --kill-child --mount-proc)
if [ $$ != 1 ]; then
  "${namespaces[@]}" true 2>/dev/null || { echo "not run: no root, or no namespaces" >&2; exit 77; }
  exec "${namespaces[@]}" "scripts/stages/${0##*/}" "$@"
fi

work="$(mktemp -d)"
finish() {
  [ $? = 0 ] || tail -n 25 "$work"/*.log >&2
  kill -KILL -1 2>/dev/null || true
  rm -rf "$work"
}
trap finish EXIT
fail() { echo "FAILED: $*" >&2; exit 1; }
eventually() { # what, command
  local deadline=$((SECONDS + 180))
  until "${@:2}" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || fail "waiting until $1"
    sleep 0.5
  done
  echo "$1"
}
# Prints a Python expression of `it`, the JSON on standard input.
json() { python3 -c "import json, sys; it = json.load(sys.stdin); print($1)"; }

mkdir "$work"/{bin,tmp,state,spool}
ln -s "$(realpath "${UNDERSTUDY_BIN:?}")" "$work/bin/understudy"
unset "${!UNDERSTUDY_@}"
export PATH="$work/bin:$PATH:/usr/sbin" HOME="$work" XDG_CONFIG_HOME="$work/config" TMPDIR="$work/tmp" SLURM_CONF="$work/slurm.conf"

start_munge() {
  hostname localhost
  ip link set lo up
  # Without an address beside 127.0.0.1, Slurm's name lookups fail.
  ip address add 127.0.0.2/8 dev lo
  (umask 077 && head -c 128 /dev/urandom >"$work/munge.key")
  munged --force --key-file="$work/munge.key" --socket="$work/munge" --pid-file="$work/munge.pid" --log-file="$work/munge.log" \
    --seed-file="$work/munge.seed"
}

# The database behind sacct.
start_accounting() {
  local options=(--no-defaults --user=root --datadir="$work/database" --innodb-flush-log-at-trx-commit=0)
  mariadb-install-db "${options[@]}" --skip-test-db >"$work/database.log" 2>&1
  mariadbd "${options[@]}" --socket="$work/database.socket" --skip-grant-tables --bind-address=127.0.0.1 >>"$work/database.log" 2>&1 &
  eventually "the database is ready" mariadb-admin --no-defaults --socket="$work/database.socket" ping
  (umask 077 && cat >"$work/slurmdbd.conf") <<END
DbdHost=localhost
SlurmUser=root
AuthInfo=socket=$work/munge
PidFile=$work/slurmdbd.pid
StorageType=accounting_storage/mysql
StorageHost=127.0.0.1
StorageUser=root
END
  printf '%s\n' AccountingStorageType=accounting_storage/slurmdbd "AccountingStoragePass=$work/munge" >>"$SLURM_CONF"
  slurmdbd -D >"$work/slurmdbd.log" 2>&1 &
  eventually "accounting is ready" sacctmgr list cluster
}

# ACCOUNTING=1: with sacct.
start_slurm() { # further lines of slurm.conf
  start_munge
  cat >"$SLURM_CONF" <<END
ClusterName=test
SlurmctldHost=localhost
SlurmUser=root
AuthInfo=socket=$work/munge
StateSaveLocation=$work/state
SlurmdSpoolDir=$work/spool
SlurmctldPidFile=$work/slurmctld.pid
SlurmdPidFile=$work/slurmd.pid
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
SelectType=select/cons_tres
SlurmdParameters=config_overrides
$(printf '%s\n' "$@")
PartitionName=main Nodes=ALL Default=YES
END
  [ -z "${ACCOUNTING:-}" ] || start_accounting
  slurmctld -D >"$work/slurmctld.log" 2>&1 &
  slurmd -D >"$work/slurmd.log" 2>&1 &
  disown -a
  eventually "Slurm is ready" sh -c 'sinfo --noheader --format=%T | grep -x idle'
}
