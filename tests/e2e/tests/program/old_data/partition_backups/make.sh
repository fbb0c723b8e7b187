#!/bin/sh
# Writes the backup files of single partitions with the program WALTZ of 0.1.5, into the directory that this script is in.
# Usage: make.sh WALTZ
set -eu
waltz=$1
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
node=
trap 'test -z "$node" || kill "$node"; rm -r "$work"' EXIT
export WALTZ_SERVER=127.0.0.1:7461
http=127.0.0.1:7462

save() { # PARTITION NAME
    "$waltz" backup create --partition "$1" --to "$here/$2.backup"
}
post() {
    curl --silent --fail --json @- "$http/v1/transactions" > "$work/answer"
}
repeated() { # CHARACTER COUNT
    head -c "$2" /dev/zero | tr '\0' "$1"
}

rm -f "$here"/*.backup "$here"/*.zst
"$waltz" serve --data "$work/data" --listen "$WALTZ_SERVER" --http "$http" --partitions 6 --max-record 4M > "$work/log" 2>&1 &
node=$!

until "$waltz" append --partition 0 --event waltz-jobs --data x 2> "$work/error"; do sleep 0.1; done
save 0 worker

# Twenty transfers, and three transactions whose locks conflict with each other.
seq 0 19 | sed 's/^/transfer /' | "$waltz" append --partition 1 --header 7 - > "$work/ids"
for data in first second third; do
    "$waltz" append --partition 1 --write-lock account:1 --data "$data"
done
save 1 short
"$waltz" feed --partition 1 --data --json > "$here/short.jsonl"
"$waltz" append --partition 1 --data 'one more'
save 1 long
"$waltz" admin partition trim --partition 1 --to 19 --yes
save 1 trimmed

# Labels whose names resemble the reserved ones.
post << 'END'
{"transactions": [{"partition": 2, "at": "none", "event": "sold", "unless": [{"events": ["sold"]}], "data": "a",
  "labels": {"\u0000": "a", "\u0000unless ": "b", "event": "web", "unless": "c"}}]}
END
save 2 labels

# Four atomic groups of ten transactions with 70,000 bytes each. The tag is the first of `COLLIDING` in groups.rs.
member="{\"partition\": 3, \"at\": AT, \"write\": [\"account=grZmANE-wUM2K08uPi1M\"], \"tags\": true, \"data\": \"$(repeated x 70000)\"}"
for at in '"none"' 9 19 29; do
    for _ in $(seq 10); do echo "$member"; done | sed "s/AT/$at/" | paste -s -d , - |
        sed 's/.*/{"atomic": true, "transactions": [&]}/' | post
done
save 3 groups

# One transaction is longer than a client sends by default, and 4,000 short ones follow it.
{
    repeated x 3145728
    echo
    yes "$(repeated y 400)" | head -n 4000
} | "$waltz" append --partition 4 - > "$work/ids"
save 4 large

# Requests whose names begin with a mark, which 0.1.5 read as the start of its search.
for name in none.a 0.a 1.b; do
    echo "{\"transactions\": [{\"partition\": 5, \"request\": \"$name\", \"data\": \"25\"}]}" | post
done
save 5 requests

zstd --quiet --rm -19 "$here/groups.backup" "$here/large.backup"
