# Jobs run in the image that they name, or they wait.
says 'Apptainer cannot run the image box*user.max_user_namespaces*exit 2' \
  unshare -Ur sh -c 'echo 0 >/proc/sys/user/max_user_namespaces && exec setpriv --bounding-set=-all understudy config check --images images'
init
[ "$(run 'readlink /bin/sh; echo $HOME' | xargs)" = 'busybox /understudy/work' ]
[ "$(run $'#!/bin/awk -f\nBEGIN { print "awk" }')" = awk ]
[ "$(run $'#!/bin/bash -e\necho "sh $1"' --arg one)" = 'sh one' ]
says 'python3*not found' u run python 'print(1)' --image box --max-attempts 1
run "[ ! -e $HOME/n1/token ]" --env "APPTAINER_BIND=$HOME/n1"
says 'only letters' run true --env 'a-b=c'

job=$(u submit sh 'cat /name' --image later --max-attempts 1 --cache 2>warning)
grep 'has the image later' warning
says 'does not have the image later' u why "$job"
make_image later
echo later >later/name
mv later images
u wait "$job"
[ "$(u output "$job")" = later ]
says 'No such file' run 'cat /name' --cache

echo damaged >images/damaged.sif
job=$(u submit sh "touch $HOME/shared/ran" --image damaged --max-attempts 1)
eventually grep 'Takes no jobs that need the image damaged' n1.log
eventually says 'does not have the image damaged' u why "$job"
[ ! -e shared/ran ]
run true
