run -J good --wrap true && state "$job" exitcode
good=$job
run -J killed --wrap 'kill -KILL $$' && state "$job" exitcode
run -J a-name-that-is-long -t 5 --wrap 'exit 3' && state "$job" exitcode,timelimit,alloccpus,nnodes
bad=$job
sacct -X -j "$job" -o jobname,state%20,exitcode,partition%-12
sacct -X -j "$job" -p -o JobID,JobIdRaw%3,State | sed "s/|$job|/|JOB|/" | masked
sacct -X -j "$job" | head -2
sacct -X --parsable2 --clusters all --noheader --format=JobIdRaw,State --starttime "$(date -d yesterday +%FT%H:00)" --endtime now \
  --name a-name-that-is-long | masked
sacct -nXP -j "$job" -o submit,start,end,elapsed | tr 0-9 N
squeue --noheader -o '%i %t %T' -t all -u "$USER" -n a-name-that-is-long | masked
scontrol show job "$job" | grep -oE '\b(JobName|JobState|ExitCode|TimeLimit|NumCPUs|WorkDir|StdOut|StdErr|Restarts)=\S*' | masked
code sbatch --wait --wrap 'exit 7'
code sbatch --wait --wrap 'kill -KILL $$'

job=$(sbatch --parsable -J running-for-long -o live --wrap 'trap "echo TERM >got; exit" TERM; echo live; sleep 200 & wait; sleep 1')
running=$job
eventually grep -qs live live
squeue | head -1
squeue --user="$USER" --states=R,S,CG --noheader --format=%i -r | masked
squeue --me -o '%.8j|%8j|%.10T|%3t|%r'
after() { sbatch --parsable -J "$1" -d "$2" --wrap true; }
waiting=("$(after ok-of-cancelled "afterok:$good:$running")" "$(after notok-of-cancelled "afternotok:$running")"
  "$(after any-and-notok "afterany:$running,afternotok:$bad")")
has_reason() { [ "$(squeue -h -j "$1" -o %r)" = "$2" ] && squeue -h -j "$1" -o '%j %t %M %R'; }
eventually has_reason "${waiting[0]}" Dependency
job=$(sbatch --parsable -J later --begin=now+1hour --wrap true)
eventually has_reason "$job" BeginTime
scontrol uhold "$job"
eventually has_reason "$job" JobHeldUser
scancel --name=later --state=RUNNING && squeue -h -n later -o %T
scancel --name=later --state=PENDING --user="$USER"
scancel "$running"
for job in "$job" "$running" "${waiting[@]}"; do ended "$job" && state "$job"; done
eventually test -s got
scancel "$good"; echo "$? from cancelling an ended job"
