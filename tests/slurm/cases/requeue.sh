run -o once -e /dev/null --no-requeue --wrap 'scontrol requeue $SLURM_JOB_ID; echo $? from requeue' && files once
run -o out -e /dev/null --open-mode=append --wrap 'echo @$SLURM_JOB_ID restart ${SLURM_RESTART_COUNT-unset}
  [ -n "$SLURM_RESTART_COUNT" ] || { scontrol requeue $SLURM_JOB_ID; sleep 200; }'
files out
state "$job" exitcode
