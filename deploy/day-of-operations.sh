#!/usr/bin/env bash
# A day of operations on this machine: a cluster grows from one node to five, is moved about, drained,
# upgraded and repaired, and shrinks to one node, while a client submits all the time. No submission may fail.
#
#   deploy/day-of-operations.sh [WALTZ]
#
# WALTZ is the program (target/release/waltz). It needs etcd, openssl, and about two minutes.
# The step with a full disk needs root, to mount a small one.
# It stops every process that it starts, and writes to one directory, which is kept on failure.
set -euo pipefail
waltz=$(realpath "${1:-target/release/waltz}")
for program in etcd openssl; do
  command -v "$program" > /dev/null || { echo "the day of operations needs $program" >&2; exit 2; }
done
day=$(mktemp -d "${TMPDIR:-/tmp}/waltz-day.XXXXXX")
mkdir "$day/load"
declare -A process address
load=''
small_disk=''

finish() {
  local status=$?
  exec 9>&- 2> /dev/null || true
  for id in "${process[@]}" $load; do kill "$id" 2> /dev/null || true; done
  wait 2> /dev/null || true
  if [ -n "$small_disk" ]; then umount --lazy "$small_disk"; fi
  if [ "$status" = 0 ]; then rm -rf "$day"; else echo "FAILED; logs are in $day" >&2; fi
}
trap finish EXIT
trap 'exit 130' INT TERM

# Times in seconds since the beginning, and how long a partition committed nothing meanwhile.
step() {
  local lines name=$1
  shift
  printf '\n== %s (%s s)\n' "$name" "$SECONDS"
  lines=0
  if [ -e "$day/load.json" ]; then lines=$(wc -l < "$day/load.json"); fi
  "$@"
  if [ "$lines" -gt 0 ]; then
    printf '   longest pause %s ms, failed %s\n' \
      "$(tail -n "+$lines" "$day/load.json" | values longest_pause_ms | sort -n | tail -1)" \
      "$(values failed < "$day/load.json" | tail -1)"
  fi
}

# The values of a key in lines of JSON.
values() { grep -o "\"$1\":[^,}]*" | cut -d: -f2- | tr -d '"'; }

admin() { "$waltz" admin "$@"; }

# --- certificates -------------------------------------------------------------------------------

authority() { # NAME
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 \
    -subj "/CN=$1" -keyout "$day/$1.key" -out "$day/$1.pem" 2> /dev/null
}

certificate() { # AUTHORITY NAME
  openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj "/CN=$2" \
    -keyout "$day/$2.key.new" -out "$day/$2.csr" 2> /dev/null
  openssl x509 -req -in "$day/$2.csr" -CA "$day/$1.pem" -CAkey "$day/$1.key" -days 2 -out \
    "$day/$2.pem.new" -extfile <(printf 'subjectAltName=DNS:%s,IP:127.0.0.1' "$2") 2> /dev/null
  mv "$day/$2.key.new" "$day/$2.key"
  mv "$day/$2.pem.new" "$day/$2.pem"
}

make_certificates() {
  authority first
  cp "$day/first.pem" "$day/ca.pem"
  for name in node operator service; do certificate first "$name"; done
}

# Both authorities are trusted while certificates change, and only the new one afterwards.
rotate_certificates() {
  authority second
  cat "$day/first.pem" "$day/second.pem" > "$day/ca.new" && mv "$day/ca.new" "$day/ca.pem"
  sleep 6 # Nodes check the files every few seconds.
  for name in node operator service; do certificate second "$name"; done
  sleep 6
  cp "$day/second.pem" "$day/ca.new" && mv "$day/ca.new" "$day/ca.pem"
  sleep 6
  restart 1 # Its new connections are made with new certificates only.
  until_well
  eventually admin connectivity # The other nodes redial after a backoff.
}

# --- processes ----------------------------------------------------------------------------------

free_port() {
  local port
  while port=$((20000 + RANDOM % 12000)); (: < "/dev/tcp/127.0.0.1/$port") 2> /dev/null; do :; done
  echo "$port"
}

start_coordinator() {
  etcd --data-dir "$day/etcd" --listen-client-urls "http://$etcd" --advertise-client-urls \
    "http://$etcd" --listen-peer-urls "http://$etcd_peers" --initial-advertise-peer-urls \
    "http://$etcd_peers" --initial-cluster "default=http://$etcd_peers" \
    >> "$day/etcd.log" 2>&1 9>&- &
  process[etcd]=$!
}

start() { # NODE [ARGUMENT...]
  local node=$1 ready="$day/node-$1.ready"
  shift
  rm -f "$ready"
  "$waltz" serve --json --node "$node" --listen "${address[$node]:-127.0.0.1:0}" \
    --data "$day/node-$node" --zone "zone-$((node % 3))" --coordinator "etcd://$etcd" \
    --tls-ca "$day/ca.pem" --tls-cert "$day/node.pem" --tls-key "$day/node.key" \
    --allow-node node --allow-admin operator --allow-writer service "$@" \
    > "$ready" 2>> "$day/node-$node.log" 9>&- &
  process[$node]=$!
  until [ -s "$ready" ]; do kill -0 "${process[$node]}"; sleep 0.05; done
  address[$node]=$(values listen < "$ready")
  name_servers
}

name_servers() {
  local IFS=,
  export WALTZ_SERVER="${address[*]}"
}

stop() { kill -TERM "${process[$1]}" && wait "${process[$1]}" && unset "process[$1]"; }

restart() { stop "$1" && start "$@"; }

eventually() { # COMMAND...
  for _ in $(seq 120); do
    if "$@" > "$day/look.log" 2>&1; then return; fi
    sleep 0.5
  done
  echo "not after a minute: $*"
  cat "$day/look.log"
  return 1
}

# The operator waits until the cluster is healthy before the next node.
until_well() { eventually admin cluster verify; }

start_load() {
  mkfifo "$day/stop"
  WALTZ_TLS_CERT="$day/service.pem" WALTZ_TLS_KEY="$day/service.key" "$waltz" demo smoke-client \
    --directory "$day/load" --client 1 --life 1 --workers 4 --pause 5ms --timeout 60s \
    < "$day/stop" > "$day/load.json" 2> "$day/load.log" &
  load=$!
  exec 9> "$day/stop"
  until [ "$(wc -l < "$day/load.json")" -gt 5 ]; do kill -0 "$load"; sleep 0.1; done
}

# --- the day ------------------------------------------------------------------------------------

create() {
  start 1
  admin storage add 1 # It waits until the node has registered.
  admin cluster create --partitions 6 --replicas 1
  until_well
}

grow() {
  for node in 2 3; do
    start "$node"
    admin storage add "$node"
  done
  admin partition assign --partition all --auto --replicas 3
  until_well
}

add_nodes() {
  mkdir "$day/node-5"
  if mount -t tmpfs -o size=1g waltz-day "$day/node-5" 2> /dev/null; then small_disk="$day/node-5"; fi
  for node in 4 5; do
    start "$node"
    admin storage add "$node" --rebalance
  done
  until_well
}

move() {
  admin partition assign --partition 0-1 --set 1,4,5
  admin partition assign --partition all --auto
  until_well
}

drain() {
  admin server drain 2
  admin storage drain 2 --parallel 2
  restart 2 # Stands in for maintenance.
  admin storage drain 2 --undo
  admin server drain 2 --undo
  admin storage add 2 --rebalance
  until_well
}

replace_wiped() {
  kill -KILL "${process[3]}"
  wait "${process[3]}" || true
  rm -rf "$day/node-3"
  start 3
  until_well
}

restart_all() {
  for node in 1 2 3 4 5; do
    restart "$node"
    until_well
  done
}

trim() {
  local last
  last=$(admin partition list --partition 0 --json | values hwm | head -1)
  admin partition trim --partition 0 --to $((last / 2)) --yes
}

lose_coordinator() {
  kill -KILL "${process[etcd]}"
  wait "${process[etcd]}" || true
  rm -rf "$day/etcd"
  start_coordinator
  eventually admin cluster restore --yes # Nodes must first register with the new etcd.
  until_well
}

readdress() {
  for node in 1 2 3 4 5; do
    stop "$node"
    unset "address[$node]"
    start "$node"
    until_well
  done
}

has_full_disk() { [[ $("$waltz" status) = *'disk full'* ]]; }

has_room() { ! has_full_disk; }

# A log fills the disk of node 5, and is deleted. The other replicas keep working.
fill_disk() {
  if [ -z "$small_disk" ]; then echo 'SKIPPED: only root can mount a small disk' && return; fi
  mount -o "remount,size=$(($(du -sm "$small_disk" | cut -f1) + 200))m" "$small_disk"
  admin log create bulk --partitions 1 --replicas 1
  admin partition assign --log bulk --partition 0 --set 5
  for _ in $(seq 32); do printf '%0250000d\n' 0; done > "$day/bulk"
  while ! has_full_disk; do
    # Records in flight when the disk fills up wait for space. Earlier trims may still free some,
    # and the disk then fills up again.
    timeout 10 "$waltz" append --log bulk --partition 0 - < "$day/bulk" > /dev/null 2> "$day/bulk.log" ||
      has_full_disk || grep -q 'are full' "$day/bulk.log" || { cat "$day/bulk.log" >&2 && false; }
  done
  admin log delete bulk --yes
  eventually has_room
  until_well
}

# A log is deleted by mistake, and restored from a backup.
restore_backup() {
  admin log create orders --partitions 1
  seq 1000 | "$waltz" append --log orders --partition 0 - > /dev/null
  "$waltz" backup create --to "$day/backup" --timeout 30s
  admin log delete orders --yes
  "$waltz" restore "$day/backup" --log orders --timeout 30s
  [ "$("$waltz" feed --log orders --partition 0 --data --json | values data)" = "$(seq 1000)" ]
}

remove() { # NODE
  admin storage drain "$1" --parallel 4
  admin server drain "$1"
  stop "$1"
  unset "address[$1]"
  name_servers
  admin storage remove "$1" --yes
  until_well
}

shrink() {
  for node in 5 1; do remove "$node"; done
  for log in default orders; do admin partition assign --log "$log" --partition all --set 4; done
  for node in 2 3; do remove "$node"; done
  restart 4
  until_well
}

end_load() {
  exec 9>&-
  wait "$load"
  load=''
  [ "$(values finished < "$day/load.json" | tail -1)" = true ]
  [ "$(values failed < "$day/load.json" | tail -1)" = 0 ]
}

etcd="127.0.0.1:$(free_port)"
etcd_peers="127.0.0.1:$(free_port)"
make_certificates
export WALTZ_TLS_CA="$day/ca.pem" WALTZ_TLS_CERT="$day/operator.pem" WALTZ_TLS_KEY="$day/operator.key"
start_coordinator
step 'create a cluster of one node' create
step 'put it to work' start_load
step 'grow to three nodes' grow
step 'add two more' add_nodes
step 'move replicas' move
step 'drain a node, and take it back' drain
step 'replace a node that lost its disk' replace_wiped
step 'rotate certificates and their authority' rotate_certificates
step 'restart one node after the other' restart_all
step 'trim a log' trim
step 'recover from a lost coordinator' lose_coordinator
step 'give every node a new address' readdress
step 'fill a disk, and empty it' fill_disk
step 'back the cluster up, and restore a log' restore_backup
step 'shrink to one node' shrink
step 'end the work: every submission is committed' end_load
admin cluster verify
printf '\n%s submissions committed, none failed; longest pause %s ms\n' \
  "$(values written < "$day/load.json" | tail -1)" \
  "$(values longest_pause_ms < "$day/load.json" | sort -n | tail -1)"
