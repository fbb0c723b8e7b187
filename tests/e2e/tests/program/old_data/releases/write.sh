#!/usr/bin/env bash
# Has a release write its sample. make.sh runs this in namespaces of its own, so the ports are free, and the sample has
# neither the machine's name nor its paths.
# Usage: write.sh VERSION WALTZ WRITER
set -euo pipefail
version=$1 waltz=$2 writer=$3
here=$(cd "$(dirname "$0")" && pwd)
ip link set lo up
hostname sample
mount -t tmpfs none /mnt
mkdir -p /mnt/sample/{archive,feeds,consumers}
cd /mnt/sample
export WALTZ_SERVER=127.0.0.1:7461 WALTZ_STORAGE__KEEP_FREE=0

clean_up() {
  [ $? = 0 ] || tail -n 20 /mnt/*.log >&2
  jobs -rp | xargs --no-run-if-empty kill -KILL
}
trap clean_up EXIT

waltz() { "$waltz" "$@"; }

is_since() { printf '%s\n' "$1" "$version" | sort --version-sort --check=quiet; } # VERSION
if is_since 0.2.0; then export WALTZ_NODE__INIT=true; fi

eventually() { # COMMAND...
  local deadline=$((SECONDS + 60))
  until "$@" >/mnt/attempt.log 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || { echo "\"$*\" still fails after a minute" >&2 && exit 1; }
    sleep 0.2
  done
}

serve() { # FLAG...
  "$waltz" serve --data node --listen "$WALTZ_SERVER" --partitions 2 "$@" >>/mnt/node.log 2>&1 &
  node=$!
  eventually waltz admin cluster verify
}

stop() { # PROCESS...
  kill -TERM "$@"
  wait "$@"
}

post() { # BODY [CURL_FLAG...]
  curl --silent --show-error --fail-with-body --noproxy '*' --header 'Content-Type: application/json' --data "$@" \
    http://127.0.0.1:7480/v1/partitions/1/transactions
}

# Records what the release reads in a log.
record() { # LOG PARTITIONS
  local partition
  for ((partition = 0; partition < $2; partition++)); do
    waltz feed --log "$1" --partition "$partition" --data --json >"feeds/$1.$partition"
  done
  waltz consumer list --log "$1" --json >"consumers/$1"
}

archive_is_complete() {
  waltz backup verify archive --json | jq --slurp --exit-status "last.records >= $(cat feeds/* | wc -l)"
}

refuses_appends() { ! waltz append --log doomed --partition 0 --data unarchived; }

# --- a single node with its archive and backups, and the applications

serve --archive archive --archive-keep all --archive-lag 2s --http 127.0.0.1:7480 --kafka 127.0.0.1:7492
logs=(shop jobs people staff accounts)
for log in "${logs[@]}"; do waltz admin log create "$log" --partitions 2; done
unarchived=(excluded)
if is_since 0.2.0; then
  unarchived+=(unversioned)
  waltz admin log create theatre --partitions 4
  # This lock has an alias, because its key is the text of an integer.
  waltz append --log theatre --partition 0 --at none --write-lock row=12 --data closed
fi
for log in "${unarchived[@]}"; do
  waltz admin log create "$log" --partitions 1
  waltz admin log archive "$log" --off
done
waltz admin log create doomed --partitions 1

seq --format 'transfer %g' 0 19 | waltz append --partition 0 --header 7 - >/dev/null
waltz append --partition 0 --at none --write-lock account:3 --read-lock account:77 --event deposit --label shop=north --data 25
waltz consumer set --partition 0 --name audit --applied 14
post '{"data": "first"}'
post '{"request": "0.9f3c2ab1", "data": "named with a mark"}'
if is_since 0.1.4; then post '{"data": "named in a header"}' --header 'Idempotency-Key: payment-7'; fi
"$writer" run
"$writer" fall-behind

# Only a snapshot remains of the entity in a log without an archive.
for log in "${unarchived[@]}"; do
  next=$(waltz feed --log "$log" --partition 0 --event waltz-snapshot --json | jq --raw-output .labels.next)
  waltz admin partition trim --log "$log" --partition 0 --to $((next - 1)) --yes --force
done

# The overdue timers and runs have to be overdue by the partitions' time, whatever the date of a later test.
sleep 4
for partition in 0 1; do waltz append --log jobs --partition "$partition" --event unrelated --data later; done

for log in default "${logs[@]}"; do record "$log" 2; done
if is_since 0.2.0; then record theatre 4; fi
if is_since 0.1.4; then waltz schedule list --log jobs --json >schedules; fi
eventually archive_is_complete
waltz backup create --to backup
# Later releases only read backups of one partition.
if ! is_since 0.2.0; then waltz backup create --partition 0 --to partition.backup; fi
waltz admin partition trim --partition 0 --to 9 --yes
stop "$node"

# A node without its archive can't finish the deletion of an archived log.
if is_since 0.1.4; then
  serve
  waltz append --log doomed --partition 0 --data unarchived
  "$waltz" admin log delete doomed --yes >/mnt/deletion.log 2>&1 &
  deletion=$!
  eventually refuses_appends
  kill -KILL "$deletion"
  waltz feed --log doomed --partition 0 --data --json >doomed-feed
  stop "$node"
fi

# --- three nodes that are killed, the third one earlier

nodes=() flags=()
for number in 1 2 3; do
  "$waltz" serve --node "$number" --data "cluster/node-$number" --listen "127.0.0.1:746$number" --partitions 1 --replicas 3 \
    "${flags[@]}" >"/mnt/node-$number.log" 2>&1 &
  nodes+=($!) flags=(--coordinator "$WALTZ_SERVER")
done
all_keep_the_metadata() { waltz status --json | jq --slurp --exit-status '[last.nodes[] | select(.record == "keeps")] | length == 3'; }
eventually all_keep_the_metadata
eventually waltz admin cluster verify
seq 1 10 | waltz append --partition 0 - >/dev/null
kill -KILL "${nodes[2]}"
eventually waltz feed --partition 0
seq 11 20 | waltz append --partition 0 - >/dev/null
waltz feed --partition 0 --data --json >cluster/feed
kill -KILL "${nodes[@]:0:2}"
wait

# Journals consist mostly of zeros, which tar leaves out only if they are holes.
cp -r --sparse=always . /mnt/sparse
cd /mnt/sparse
tar --create --sparse --sort=name --numeric-owner -- * | gzip --best >"$here/$version.tar.gz"
