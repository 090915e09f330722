# shellcheck shell=sh
# Runs a command of a job with packages. If the first line of a file names a Python, that of the job's environment runs it.
# A program from the node's PATH needs the Python that it names, so it only gets a note.
_named='' _option='' _file=$1
case $1 in */*) ;; *) _file=$(command -v -- "$1") ;; esac
case $_file in "$VIRTUAL_ENV"/*) exec "$@" ;; esac
[ -f "$_file" ] && [ -x "$_file" ] && [ -r "$_file" ] && read -r _named _option <"$_file"
if [ "$_named" = '#!' ]; then
  read -r _ _named _option <"$_file"
  _named="#!$_named"
fi
case $_named in '#!'*/env)
  [ "$_file" = "$1" ] || exec "$@"
  _named="#!/$_option" _option='' ;;
esac
case $_named in '#!'*)
  case ${_named##*/} in python | python[0-9] | python[0-9].[0-9] | python[0-9].[0-9][0-9])
    [ "$_file" != "$1" ] || exec "$VIRTUAL_ENV/bin/${_named##*/}" ${_option:+"$_option"} "$@"
    printf 'understudy: the packages of the job lack %s, so %s runs without them; add it to the requirements\n' "$1" "$_file" >&2 ;;
  esac ;;
esac
exec "$@"
