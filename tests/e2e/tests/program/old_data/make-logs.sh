#!/bin/sh
# Writes the sample of three nodes with a named log anew, with the program WALTZ of the release COMMIT.
# Usage: make-logs.sh WALTZ COMMIT
set -eu
waltz=$1
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
nodes=
trap 'test -z "$nodes" || kill $nodes; rm -r "$work"' EXIT
export WALTZ_SERVER=127.0.0.1:7461

# Nodes write an archive from 0.1.1 on.
archiving=
if "$waltz" serve --help | grep -q archive-keep; then
  mkdir "$work/archive"
  archiving="--archive $work/archive --archive-keep all --archive-lag 400ms"
fi
coordinator=
for node in 1 2 3; do
  "$waltz" serve --node $node --data "$work/node-$node" --listen "127.0.0.1:746$node" \
    --partitions 1 --replicas 3 $coordinator $archiving > "$work/$node.log" 2>&1 &
  nodes="$nodes $!"
  coordinator="--coordinator $WALTZ_SERVER"
done
until "$waltz" append --partition 0 --data first 2> "$work/error"; do sleep 0.1; done
"$waltz" admin log create orders --partitions 1
seq 1 20 | "$waltz" append --log orders --partition 0 -
# The metadata spreads to all nodes, and the archive gets its restore point.
sleep 3
sample=$here/${2:?}
rm -rf "$sample"
mkdir "$sample"
if [ -n "$archiving" ]; then
  "$waltz" backup create --to "$sample/backup"
  cp -r "$work/archive" "$sample"
fi
kill $nodes
wait $nodes
nodes=

. "$here/pieces.sh"
for node in 1 2 3; do pieces "$work/node-$node" "$sample/node-$node"; done
