#!/usr/bin/env bash
# Measures how fast eight workers empty a job table in PostgreSQL, with one job and with 100 jobs per transaction.
#
#   postgres.sh [TRANSACTIONS]     of each worker; 250 by default, which is 200,000 jobs in batches of 100
#
# It starts a primary and two standbys in a temporary directory, on Unix sockets only. As in Waltz, a commit waits until
# two of the three have it on disk. It needs the Debian package postgresql, or PostgreSQL's programs in the path.
set -euo pipefail
transactions=${1:-250}
workers=8
type initdb &>/dev/null || PATH=$(pg_config --bindir):$PATH
folder=$(mktemp -d)
cd "$folder"
export PGHOST=$folder PGPORT=5432 PGUSER=bench PGDATABASE=postgres

# PostgreSQL refuses to run as root.
owner=()
if [ "$(id -u)" = 0 ]; then
  chown postgres "$folder"
  owner=(runuser -u postgres --)
fi

stop() {
  for pid_file in "$folder"/*/postmaster.pid; do
    [ ! -e "$pid_file" ] || "${owner[@]}" pg_ctl stop --silent --mode=immediate --pgdata="$(dirname "$pid_file")"
  done
  rm -rf "$folder"
}
trap stop EXIT

start() {
  "${owner[@]}" pg_ctl start --silent --pgdata="$1" --log="$1.log" \
    --options="-c port=$2 -c cluster_name=$1 -c listen_addresses= -c unix_socket_directories=$folder"
}

sql() {
  psql --no-psqlrc --quiet --tuples-only --no-align --set=ON_ERROR_STOP=1 --command="$1"
}

"${owner[@]}" initdb --pgdata=primary --username=bench --auth=trust >/dev/null
start primary "$PGPORT"
for number in 1 2; do
  "${owner[@]}" pg_basebackup --pgdata="standby$number" --write-recovery-conf --checkpoint=fast
  start "standby$number" $((PGPORT + number))
done
sql "ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (standby1, standby2)'"
sql 'SELECT pg_reload_conf()' >/dev/null
deadline=$((SECONDS + 60))
until [ "$(sql "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'")" = 2 ]; do
  [ "$SECONDS" -lt "$deadline" ] || { echo 'The standbys did not become synchronous.' >&2 && exit 1; }
  sleep 0.1
done

for batch in 1 100; do
  jobs=$((workers * transactions * batch))
  sql 'CREATE TABLE jobs (id bigint PRIMARY KEY)'
  sql "INSERT INTO jobs SELECT generate_series(1, $jobs)"
  sql 'VACUUM ANALYZE jobs'
  echo "DELETE FROM jobs WHERE id = ANY (ARRAY(SELECT id FROM jobs ORDER BY id LIMIT $batch FOR UPDATE SKIP LOCKED))" >take.sql
  rate=$(pgbench --no-vacuum --protocol=prepared --client=$workers --jobs=2 --transactions="$transactions" --file=take.sql |
    awk -v batch=$batch '$1 == "tps" { printf "%.0f", $3 * batch }')
  left=$(sql 'SELECT count(*) FROM jobs')
  [ "$left" = 0 ] || { echo "$left of $jobs jobs were not taken, so the rate would be too high." >&2 && exit 1; }
  echo "$batch per transaction: $jobs jobs, $rate a second"
  sql 'DROP TABLE jobs'
done
