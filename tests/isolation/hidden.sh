# A job finds nothing of its node or its neighbours, neither by itself nor through what the node does for it.
echo '[class.fixed]
command = ["sh"]' >class.toml
init --isolate --isolate-network=false --config class.toml
neighbour=$(submit "echo mine >answer; echo mine >/tmp/answer; echo mine >/dev/shm/answer; touch $HOME/shared/began
  until [ -e $HOME/shared/end ]; do sleep 0.1; done; cat answer /tmp/answer" --env WORD=marker-$$)
eventually test -e shared/began
private=(~/n1/{token,cluster.key,ca.key,node.toml,data/identity} ~/.config/understudy/logins/*/token ~/n1/data/scratch/attempts/*/work/answer)
look="for file in ${private[*]} /proc/*/root$HOME/n1/token ../../*/work/answer /tmp/answer /dev/shm/answer; do
  if [ -e \$file ]; then echo \$file; fi; done; if kill -0 ${nodes[0]} 2>/dev/null; then echo node; fi; echo looked"
# Outside, the same user finds them all.
ls "${private[@]}" >/dev/null
says '/token*node*looked' sh -c "$look"
[ "$(run "$look")" = looked ]
[ "$(u run fixed "$look" ${IMAGE:+--image "$IMAGE"})" = looked ]
[ "$(run 'grep -c : /proc/net/dev; grep CapEff /proc/self/status' | xargs)" = "$(unshare -Un grep -c : /proc/net/dev) CapEff: 0000000000000000" ]

# Variables are on no command line, in no file of the attempt, and do not reach the launcher.
[ -z "$(grep -rls "marke[r]-$$" /proc/[0-9]*/cmdline n1/data/scratch || true)" ]
odd=$'$(echo ran) `a` \'b\' "c" \\\n,d=e'
[ "$(run 'printf %s "$ODD"' --env "ODD=$odd")" = "$odd" ]
said="$(run true --env LD_DEBUG=libs 2>&1)"
[[ "$said" != *bwrap* && "$said" != *apptainer* ]]

echo data >sets/file
says 'data*Read-only' run "cat $HOME/sets/file; touch $HOME/sets/file"
says 'Read-only' run 'touch /in-memory'

ln -s ~/n1 shared/way
for folder in ~/n1 ~/shared/way ~/shared/../n1 ~/shared/none/../../n1 ~/none /etc; do
  says 'isolation.write*exit' run true --workdir "$folder" --output token
done
for place in '' "--workdir $HOME/shared"; do
  says 'is a link' run "ln -s $HOME/n1/token link" --output link $place
  says 'behind' run "ln -s $HOME/n1 up" --output up/token $place
  says 'is not there' run "ln -s $HOME/n1 via" --output 'v*/token' $place
done
mkdir shared/moved
says 'behind a link' run "cd ..; rmdir moved; ln -s $HOME/n1 moved" --workdir ~/shared/moved --output token
[ ! -e token ]
run 'mkdir out; pwd >out/where' --workdir ~/shared --output out
[ "$(cat shared/out/where)" = ~/shared ]

touch shared/end
u wait "$neighbour"
[ "$(u output "$neighbour" | xargs)" = 'mine mine' ]
[ "$(run "$look")" = looked ]
