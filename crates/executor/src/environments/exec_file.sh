# shellcheck shell=sh
# Runs a file of a job with packages. If its first line names a Python, that of the job's environment runs it.
_named='' _option=''
[ -f "$1" ] && [ -x "$1" ] && [ -r "$1" ] && read -r _named _option <"$1"
if [ "$_named" = '#!' ]; then
  read -r _ _named _option <"$1"
  _named="#!$_named"
fi
case $_named in '#!'*/env) _named="#!/$_option" _option='' ;; esac
case $_named in '#!'*)
  case ${_named##*/} in python | python[0-9] | python[0-9].[0-9] | python[0-9].[0-9][0-9])
    exec "$VIRTUAL_ENV/bin/${_named##*/}" ${_option:+"$_option"} "$@" ;;
  esac ;;
esac
exec "$@"
