echo true >no-interpreter
printf '#!/bin/sh\r\ntrue\r\n' >dos
: >empty
for script in no-interpreter dos empty missing; do code sbatch $script; done
for option in --nodes=2 --mem=900T --cpus-per-task=999 --gres=gpu:1 --array=3-1 '--mem=1 --mem-per-cpu=1'; do
  code sbatch $option --wrap true
done
# Slurm exits with 255 for these.
for option in --no-such-option --time=soon --mem=much --m=1 --signal=NONE; do sbatch $option --wrap true || echo "refused $option"; done
squeue -h
code squeue -j 999999
code sacct -j 999999
code scontrol show job 999999
code scancel 999999
code scancel 01ABC
code scancel
code sacct -o nothing
code squeue -t nothing
sinfo -o %P
sinfo -h -N -o '%P %T'
sinfo | head -1
scontrol show config | grep MaxArraySize
scontrol show hostnames 'a[08-10,3],b,c[1-2]d[1-2]'
