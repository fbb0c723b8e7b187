#!/usr/bin/env bash
# Measures how fast eight workers empty a work queue in NATS JetStream.
#
#   nats.sh [JOBS]     50,000 by default
#
# It starts three servers in a temporary directory, on the loopback ports 24221 to 24223 and 26221 to 26223. As in Waltz,
# each syncs every write. It needs Go, and `nats-server` 2.10 or later in the path:
#
#   go install github.com/nats-io/nats-server/v2@v2.14.10
set -euo pipefail
type go nats-server >/dev/null
folder=$(mktemp -d)
servers=()

stop() {
  if [ ${#servers[@]} -gt 0 ]; then
    kill "${servers[@]}" || true
    wait
  fi
  rm -rf "$folder"
}
trap stop EXIT

go build -C "$(dirname "$0")/nats" -o "$folder/jobs"
for number in 1 2 3; do
  cat >"$folder/$number.conf" <<END
server_name: node$number
listen: 127.0.0.1:2422$number
jetstream {
  store_dir: "$folder/$number"
  sync_interval: always
}
cluster {
  name: jobs
  listen: 127.0.0.1:2622$number
  routes: ["nats://127.0.0.1:26221", "nats://127.0.0.1:26222", "nats://127.0.0.1:26223"]
}
END
  nats-server --config "$folder/$number.conf" --log "$folder/$number.log" &
  servers+=($!)
done
"$folder/jobs" -server nats://127.0.0.1:24221 -jobs "${1:-50000}"
