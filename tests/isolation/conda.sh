# shellcheck shell=bash disable=SC2016
# A conda environment is activated inside the sandbox. The node reads no file for it that the job could not read.
init --isolate
export CONDA_PREFIX="$HOME/shared/lab"
mkdir -p "$CONDA_PREFIX"/{conda-meta,etc/conda/{activate.d,env_vars.d}}
echo '{"env_vars": {"A": "state"}}' >"$CONDA_PREFIX/conda-meta/state"
echo 'export B="$A in $PWD"' >"$CONDA_PREFIX/etc/conda/activate.d/a.sh"
echo '{"C": "private"}' >private.json
ln -s "$HOME/private.json" "$CONDA_PREFIX/etc/conda/env_vars.d/a.json"
says 'state in /understudy/work, none' u run -- sh -c 'echo "$B, ${C-none}"'
seq 2 | u submit --each - --chunk 2 --name items -- sh -c 'echo "$B"' sh {}
u wait --batch items
says 'state in *state in ' u output --batch items
