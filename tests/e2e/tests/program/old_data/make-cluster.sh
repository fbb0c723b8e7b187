#!/bin/sh
# Writes the sample of a cluster of three nodes anew with the program WALTZ.
# Usage: make-cluster.sh WALTZ
set -eu
waltz=$1
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
nodes=
trap 'test -z "$nodes" || kill $nodes; rm -r "$work"' EXIT
export WALTZ_SERVER=127.0.0.1:7461

serve() {
    node=$1
    shift
    "$waltz" serve --node "$node" --data "$work/node-$node" --listen "127.0.0.1:746$node" \
        --partitions 3 --replicas 3 "$@" > "$work/$node.log" 2>&1 &
    nodes="$nodes $!"
}

serve 1
serve 2 --coordinator "$WALTZ_SERVER"
serve 3 --coordinator "$WALTZ_SERVER"
for partition in 0 1 2; do
    until "$waltz" append --partition $partition --data first 2> "$work/error"; do sleep 0.1; done
    seq 2 20 | "$waltz" append --partition $partition -
done
kill $nodes
wait $nodes
nodes=

. "$here/pieces.sh"
rm -rf "$here/cluster"
for node in 1 2 3; do pieces "$work/node-$node" "$here/cluster/node-$node"; done
