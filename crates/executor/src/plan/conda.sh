# Sources the activation scripts of a conda environment, and becomes the job's program.
# Arguments: the names of the variables that stay as they are, `--`, the scripts, `--`, the program and its arguments.
# shellcheck shell=sh disable=SC1090

# As under conda, a script runs in a function, where it cannot change the arguments.
_understudy_source() { . "$_understudy_script"; }

_understudy_folder=$PWD
_understudy_names=
while [ "$1" != -- ]; do
  _understudy_names="$_understudy_names $1"
  eval "_understudy_kept_$1=\${$1-}"
  shift
done
shift

# After `exit 0` in a script, the job would succeed without its program.
exec 7>&2
trap 'printf "understudy: the program was not started, because the shell ended in %s\n" "$_understudy_script" >&7; exit 1' EXIT
while [ "$1" != -- ]; do
  _understudy_script=$1
  shift
  {
    _understudy_source
    set +aeuvx
  } </dev/null >/dev/null 2>&1
done
trap - EXIT
shift

unset IFS
[ "$PWD" = "$_understudy_folder" ] || cd "$_understudy_folder" || exit
for _understudy_name in $_understudy_names; do
  eval "export $_understudy_name=\"\$_understudy_kept_$_understudy_name\"" 2>/dev/null
done
# See threads.rs.
if [ "${_UNDERSTUDY_ADD_THREADS-}" ] && [ "${OMP_NUM_THREADS-}" ]; then
  export OPENBLAS_NUM_THREADS="${OPENBLAS_NUM_THREADS-$OMP_NUM_THREADS}" MKL_NUM_THREADS="${MKL_NUM_THREADS-$OMP_NUM_THREADS}"
fi
unset _UNDERSTUDY_ADD_THREADS
exec "$@" 7>&-
