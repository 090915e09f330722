# shellcheck shell=bash disable=SC2016
# The keys of `scontrol update`.
shown() { squeue -h -j "$job" -o "$1"; }
update() { scontrol update "$@" 2>/dev/null; echo "$? from $*" | sed -E "s/(=|job )$job(_| )/\1JOB\2/"; }
job=$(sbatch --parsable --hold -t 10 --mem=100M -o seen --wrap 'echo $SLURM_MEM_PER_NODE $SLURM_JOB_PARTITION; sleep 200')
for limit in TimeLimit=1:00:00 timelimit=+30 TimeLimit+=1:00 TimeLimit-=11 TimeLimit=-20 TimeLimit=UNLIMITED TimeLimit=1-2 TimeLimit=soon; do
  update JobId="$job" "$limit" && shown %l
done
update job "$job" TimeLimit 20 && shown '%l %e'
update Job="$job" MinMemoryNode=200 Partition=main && shown '%m %P'
node=$(sinfo -h -N -o %N)
scontrol update JobId="$job" ExcNodeList="$node" 2>/dev/null; echo "$? from ExcNodeList"
update JobId="$job" ExcNodeList=
scontrol update JobId="$job" ReqNodeList="$node"; echo "$? from ReqNodeList"
update JobId="$job" ReqNodeList=
update JobId="$job" Colour=red
update JobId=999999 TimeLimit=5
scontrol release "$job"
eventually test -s seen
cat seen
update JobId="$job" TimeLimit=+10 && shown %l
echo "ends $(($(date -d "$(shown %e)" +%s) - $(date -d "$(shown %S)" +%s))) s after its start"
scontrol show job "$job" | grep -c "EndTime=$(shown %e)"
update JobId="$job" MinMemoryNode=300; shown %m
scancel "$job"; ended "$job"; state "$job" timelimit,reqmem
update JobId="$job" TimeLimit=5

job=$(sbatch --parsable --array=1-4%1 -t 10 --wrap 'sleep 200')
runs() { [ "$(squeue -h -r -t R -j "$job" | wc -l)" = "$1" ]; }
eventually runs 1
update JobId="$job" ArrayTaskThrottle=2
eventually runs 2
squeue -h -t PD -j "$job" -o %i | masked
update JobId="$job" TimeLimit=15
update JobId="${job}_1" TimeLimit=30
squeue -h -r -j "$job" -o '%K %l' | sort
update JobId="$job" ArrayTaskThrottle=0
squeue -h -t PD -j "$job" -o %i | grep -c %
scancel "$job"; ended "$job"

has_state() { [ "$(sinfo -h -o %T)" = "$1" ] && echo "$1"; }
scontrol update NodeName="$node" State=DRAIN Reason=test && eventually has_state drained
scontrol update NodeName="$node" State=RESUME && eventually has_state idle
