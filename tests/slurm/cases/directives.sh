cat >job.sh <<'END'
#!/bin/bash
# A comment and an empty line do not end the directives.

#SBATCH --job-name="two words" -t 10  # a comment
#SBATCH --cpus-per-t 2 --mem=1GB
##SBATCH --mem=2G
#SBATCH -oout.txt --comment 'a # b' --mail-type=NONE
  #SBATCH --time=20
echo "$# arguments: $1, $2"
#SBATCH --time=30
END
show() { job=$(sbatch --parsable --hold "$@") && squeue -h -j "$job" -o '%j|%l|%C|%m|%k|%P|%D' && scancel "$job"; }
show job.sh
show -J typed -c1 job.sh
SBATCH_JOB_NAME=variable show job.sh
SBATCH_JOB_NAME=variable show -J typed job.sh
for time in 90 0:01 2:30 1:02:03 1-2 1-2:30 2-0:0:1 0 UNLIMITED; do show -J "$time" --mem 1500 -t "$time" --wrap true; done
show --mem=2048K -N 1-4 --ntasks-per-node=2 --wrap true
printf '#!/bin/sh\ntrue\n' | show --mem=100m -p main
job=$(sbatch --parsable -H --ignore-pbs -w "$(uname -n | cut -d. -f1)" --wrap true) && squeue -j "$job" -o %b && scancel "$job"

echo "the script is copied, and options after it are its own"
job=$(sbatch --parsable -H job.sh --time 'b c')
rm job.sh
scontrol release "$job"
ended "$job"
files out.txt
sbatch --wait --wrap true | tr -s 0-9 N
