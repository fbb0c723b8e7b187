#!/usr/bin/env bash
# The work that a profiled build is optimized for. The compiler makes all other code small instead of fast.
#
#   deploy/profiled/workload.sh WALTZ
#
# It takes about a minute and 2 GiB of the temporary directory. It stops every process that it starts.
set -euo pipefail
waltz=$(realpath "$1")
work=$(mktemp -d "${TMPDIR:-/tmp}/waltz-workload.XXXXXX")
node=''
finish() {
  # A node writes its profile on a clean shutdown.
  if [ -n "$node" ]; then kill "$node" && wait "$node"; fi
  rm -rf "$work"
}
trap finish EXIT
trap 'exit 130' INT TERM
cd "$work"

bench() {
  echo "waltz bench $*"
  "$waltz" bench "$@" > /dev/null
}
bench append --duration 1s --in-flight 1
bench append --duration 1s --in-flight 64 --payload 1024
bench append --duration 1s --in-flight 1000
bench append --duration 1s --in-flight 20000
bench append --duration 1s --in-flight 1000 --locks 1000000 --partitions 8 --connections 4 --shards 2
bench append --duration 1s --in-flight 1000 --locks 1000 --submit
bench append --duration 1s --in-flight 1000 --archive
bench feed --duration 1s
bench history --duration 1s --events 100000
bench restart --sizes 256M --payload 100
bench archive --history 400M --keep 300M --trickle 0

echo 'the HTTP interface'
mkfifo ready
"$waltz" serve --data data --init --listen 0 --http 0 --json > ready 2> node.log &
node=$!
exec 3< ready
read -r -t 60 said <&3 || { cat node.log >&2; exit 1; }
value() { grep -o "\"$1\":\"[^\"]*" <<< "$said" | cut -d'"' -f4; }
transactions=http://$(value http)/v1/partitions/0/transactions
ask() { curl --silent --show-error --fail --fail-early --noproxy '*' "$@" > /dev/null; }
seq --format '{"event":"Transferred","from":"account-%.0f","to":"account-7","cents":100,"currency":"EUR"}' 100000 |
  "$waltz" append --server "$(value listen)" --partition 0 - > /dev/null
# curl sends one request for each number in brackets.
ask --header 'Content-Type: application/octet-stream' --data-binary deposit "$transactions?append=account:[1-2000]"
ask --header 'Content-Type: application/json' --data '{"data": "deposit"}' "$transactions#[1-2000]"
ask "$transactions?after=[0-99000:200]&limit=1000"
ask "$transactions?after=[0-99000:100]&limit=50"
