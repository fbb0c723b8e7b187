# Segments are zeros for the most part: only what is not is kept, each piece named by its first block.
# Usage, from a script: . pieces.sh; pieces FROM TO, where both are directories.
pieces() (
    cd "$1"
    find . -type f | sed 's/^..//' | while read -r file; do
        blocks=$(($(stat -c %s "$file") / 4096))
        cmp -l -n $((blocks * 4096)) "$file" /dev/zero | awk '
            { block = int(($1 - 1) / 4096) }
            NR == 1 { first = last = block }
            block > last + 1 { print first, last + 1 - first; first = block }
            { last = block }
            END { if (NR) print first, last + 1 - first }' |
            while read -r first count; do
                mkdir -p "$2/$file"
                dd if="$file" of="$2/$file/$first" bs=4096 skip="$first" count="$count" status=none
            done
    done
)
