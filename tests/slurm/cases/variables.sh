cat >job.sh <<'END'
#!/bin/bash
echo "@$SLURM_JOB_ID @$SLURM_JOBID in $PWD, umask $(umask)"
for name in SLURM_{JOB_NAME,SUBMIT_DIR,JOB_NUM_NODES,NNODES,NTASKS,NPROCS,NTASKS_PER_NODE,TASKS_PER_NODE,CPUS_PER_TASK,CPUS_ON_NODE} \
  SLURM_{JOB_CPUS_PER_NODE,MEM_PER_NODE,MEM_PER_CPU,PROCID,LOCALID,NODEID,RESTART_COUNT,ARRAY_TASK_ID,JOB_PARTITION}; do
  echo "$name ${!name-unset}"
done
[ "$(scontrol show hostnames "$SLURM_JOB_NODELIST")" = "$(uname -n | cut -d. -f1)" ] && echo "on this host"
module load
END
module() { echo "a function with $1"; }
export -f module
umask 027
mkdir below
run -o out --mem=200 job.sh && files out
stat -c %a out
run -o out -n2 -c1 --mem-per-cpu=100 -D below job.sh && files below/out
run -o out --ntasks-per-node=2 --mem=200 job.sh && grep 'TASKS\|CPUS' out
export ONE=$'a\nb' TWO=2
for exported in ALL NONE TWO ALL,TWO=new,THREE=3 THREE=3 "TWO='a,b',THREE=3" "'TWO=a,b',THREE=\"c,d\""; do
  run -o out --export=$exported --wrap 'echo ${ONE-unset} ${TWO-unset} ${THREE-unset}' && echo "$exported: $(cat out)"
done
HOSTNAME=elsewhere run -o out -d "afterany:$job" --ntasks-per-core=1 --wrap 'echo $ENVIRONMENT $SLURM_GTIDS $SLURM_NTASKS_PER_CORE ${SLURM_JOB_DEPENDENCY%:*}
  [ $HOSTNAME = $SLURMD_NODENAME ] && [ $SLURM_JOB_UID:$SLURM_JOB_GID = $(id -u):$(id -g) ] && echo of this node' && files out
run -o out --exclusive --wrap '[ $SLURM_TASKS_PER_NODE = $SLURM_CPUS_ON_NODE ] && echo a task for each core' && files out
echo input >in
SBATCH_WAIT=1 SBATCH_INPUT=in SBATCH_OPEN_MODE=append code sbatch -o out --wrap 'cat; exit 4' && files out
for off in 0 no; do SBATCH_WAIT=$off code sbatch -o /dev/null --wrap 'exit 4'; done
