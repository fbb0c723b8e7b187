#!/usr/bin/env bash
# Builds a release's `waltz` and, against its client, the program in writer/. Then has both write VERSION.tar.gz.
# Usage: make.sh VERSION COMMIT
set -euo pipefail
version=${1:?the version, such as 0.1.5} commit=${2:?the commit of that release}
here=$(cd "$(dirname "$0")" && pwd)
tree=$(mktemp -d)
trap 'rm -r "$tree"' EXIT

# With today's times on the files, Cargo can't mistake the crates of another release in a shared target directory for these.
git -C "$(git -C "$here" rev-parse --show-toplevel)" archive "$commit" | tar --extract --touch --directory "$tree"
cd "$tree"
mkdir sample-writer
cp -r "$here/writer" sample-writer/src
mv sample-writer/src/Cargo.toml.in sample-writer/Cargo.toml
# Without the profiles nothing is optimized, which is the fastest build.
sed -i -e '/^\[profile\./,$d' -e 's/^members = \[/&"sample-writer", /' Cargo.toml

case $version in
  0.1.2) features=waltz-server/tls ;; # Its program does not compile without TLS.
  0.1.3) features=sample-writer/since-0-1-3 ;;
  0.1.4) features=sample-writer/since-0-1-4 ;;
  0.1.5) features=sample-writer/since-0-1-5,waltz-sql/entities ;;
  *) features=sample-writer/since-0-2-0,waltz-sql/entities ;;
esac
CARGO_PROFILE_DEV_DEBUG=false cargo build -p waltz-server -p sample-writer --no-default-features \
  --features "waltz-server/http $features"

programs=${CARGO_TARGET_DIR:-$tree/target}/debug
unshare --map-root-user --net --uts --mount "$here/write.sh" "$version" "$programs/waltz" "$programs/sample-writer"
