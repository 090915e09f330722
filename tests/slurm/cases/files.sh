both='echo out; echo error >&2; echo again'
run --wrap "$both" && files slurm-*
run -J name -o 'o-%j-%x-%t-%3t-%%-%A-%a-%n-%s' -e 'e-%J' --wrap "$both" && files o-* e-*
run -o '%u-%6j' --wrap 'echo padded' && cat "$USER-$(printf %06d "$job")"
echo old | tee kept >replaced
run -o kept --open-mode=append --wrap "$both"
run -o replaced -e replaced --wrap "$both"
run -i kept -o counted -e /dev/null --wrap 'wc -l'
files kept replaced counted
