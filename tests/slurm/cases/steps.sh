cat >job.sh <<'END'
#!/bin/bash
srun -l sh -c 'echo task $SLURM_PROCID $SLURM_LOCALID of $SLURM_NTASKS in step $SLURM_STEP_ID' | sort
srun --unbuffered --output 'task-%j.%s.%t' --error errors sh -c 'echo out $SLURM_PROCID; echo error >&2'
echo input | srun cat
srun -n1 --cpu-bind=q --export=ALL,ONE=1 -D /usr sh -c 'echo $ONE; pwd'
srun sh -c 'exit $((SLURM_PROCID + 4))'; echo "$? is the highest code"
srun -n1 sh -c 'kill -KILL $$'; echo "$? after a signal"
srun -n1 no-such-program; echo "$? without a program"
srun -n3 true; echo "$? for too many tasks"
SLURM_NTASKS=1 srun echo one task by a variable
SLURM_NTASKS=1 SLURM_LABELIO=1 srun -n2 sh -c 'echo $SLURM_GTIDS' | sort
env -u SLURM_NTASKS -u SLURM_NPROCS srun echo one task without the variables
SRUN_CPUS_PER_TASK=2 srun -n1 -w "$SLURMD_NODENAME" printenv SLURM_CPUS_PER_TASK
ONE=1 TWO=2 SLURM_EXPORT_ENV=TWO srun -n1 /bin/sh -c 'echo ${ONE-unset} $TWO'
srun -n1 -x "$SLURMD_NODENAME" true || echo "no node is left"
for _ in 1 2; do srun --exclusive -n1 -c2 sh -c 'mkdir alone && sleep 0.3 && rmdir alone && echo alone' & done
wait
END
run -n2 -o out -e /dev/null job.sh && files out task-* errors
echo "outside a job"
srun -n2 -l printenv SLURM_JOB_NAME | sort
SLURM_NTASKS=2 SLURM_JOB_NAME=variable srun printenv SLURM_JOB_NAME
echo input | srun cat
code srun sh -c 'exit 5'
