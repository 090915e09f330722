cat >task.sh <<'END'
trap 'echo the task got USR2; exit' USR2
while :; do sleep 0.1; done
END
script=$(sbatch --parsable -o script -t 1 --signal=B:USR1@57 --wrap 'trap "echo the script got USR1; exit 0" USR1; sleep 200 & wait')
run -o task -e /dev/null -t 1 --signal=USR2@57 --wrap 'srun sh task.sh; echo the script goes on'
ended "$script"
# Slurm follows the signal with SIGCONT, and complains if the script has ended by then.
files script task | grep -v _handle_signal_container
