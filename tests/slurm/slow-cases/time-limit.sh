run -o out -t 0:01 --wrap 'sleep 30; echo a limit is whole minutes; exec sleep 200'
state "$job"
grep -o 'a limit.*\|DUE TO TIME LIMIT' out
