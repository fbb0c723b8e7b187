#!/bin/sh
# Writes the sample anew with the program WALTZ, into the directory that this script is in.
# Usage: make.sh WALTZ
set -eu
waltz=$1
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
node=
trap 'test -z "$node" || kill "$node"; rm -r "$work"' EXIT
export WALTZ_SERVER=127.0.0.1:7461

serve() {
    "$waltz" serve --data "$work/data" --listen "$WALTZ_SERVER" --partitions 2 > "$work/log" 2>&1 &
    node=$!
    until "$waltz" append --partition 1 --data "begin $1" 2> "$work/error"; do sleep 0.1; done
}
stop() {
    kill "$node"
    wait "$node"
    node=
}

rm -rf "$here"/data "$here"/archive "$here"/partition-*
serve 1
for number in $(seq 0 39); do echo "transfer $number"; done |
    "$waltz" append --partition 0 --header 7 - > "$work/ids"
for number in $(seq 0 9); do
    "$waltz" append --partition 0 --write-lock "account:$number" --read-lock account:77 --data "deposit $number"
done
"$waltz" consumer set --partition 0 --name audit --applied 29
"$waltz" feed --partition 0 --data --json > "$here/partition-0.jsonl"
"$waltz" backup create --partition 0 --to "$here/partition-0.backup"
mkdir "$work/archive"
"$waltz" admin partition trim --partition 0 --to 19 --archive "$work/archive" --yes
stop
# The next life learns that its log is committed, and its disk of the trim.
serve 2
"$waltz" feed --partition 1 --data --json > "$here/partition-1.jsonl"
stop

cp -r "$work/archive" "$here/archive"
. "$here/pieces.sh"
pieces "$work/data" "$here/data"
