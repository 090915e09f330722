#!/bin/bash
# Runs an ephemeral Understudy worker in a Slurm allocation, until it is idle for 10 minutes or the allocation ends.
#   sbatch [OPTIONS OF SBATCH] worker.sbatch FILE [FLAGS OF understudy worker]
# FILE has the line that `understudy invite --ephemeral` prints. It is not an argument, because other users can see those.
#
#SBATCH --job-name=understudy
#SBATCH --nodes=1
#SBATCH --ntasks=1
#SBATCH --cpus-per-task=4
#SBATCH --time=4:00:00
# Only the node gets this signal, so it has time to let short jobs finish and to stop the others with their grace period.
#SBATCH --signal=B:TERM@30
set -eu

file=${1:?name the file with the invitation}
shift
# The last line of a file may lack its end.
read -r _ _ address invitation _ <"$file" || true
: "${invitation:?$file must have the line that \`understudy invite --ephemeral\` prints}"

# The node keeps jobs away that would outlast the allocation. Slurm sets this variable itself from version 23.02 on.
SLURM_JOB_END_TIME=${SLURM_JOB_END_TIME:-$(SLURM_TIME_FORMAT=%s scontrol show job "$SLURM_JOB_ID" |
  awk -v id="JobId=$SLURM_JOB_ID" '/^JobId=/ { own = $1 == id } own && sub(/.* EndTime=/, "") { print $1 }')}
export SLURM_JOB_END_TIME

# Flags override these variables.
export UNDERSTUDY_INVITATION=$invitation
export UNDERSTUDY_NAME=slurm-$SLURM_JOB_ID
export UNDERSTUDY_SLOTS=$SLURM_CPUS_ON_NODE
export UNDERSTUDY_IDLE_TIMEOUT=10m
exec understudy join "$address" --ephemeral "$@"
