#!/usr/bin/env bash
# Builds a release's `waltz` and, against its client, the program in writer/. Then has both write VERSION.tar.gz.
# Usage: make.sh VERSION COMMIT
# If WALTZ_TEST_PREVIOUS_PROGRAM names that release's `waltz`, only the writer is built.
set -euo pipefail
version=${1:?the version, such as 0.1.5} commit=${2:?the commit of that release}
here=$(cd "$(dirname "$0")" && pwd)
waltz=${WALTZ_TEST_PREVIOUS_PROGRAM:+$(realpath -e "$WALTZ_TEST_PREVIOUS_PROGRAM")}
if [ -n "$waltz" ] && [[ $("$waltz" --version) != "waltz $version"* ]]; then
  echo "$waltz is not the program of $version" >&2
  exit 1
fi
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

packages=(-p sample-writer)
case $version in
  0.1.2) features= ;;
  0.1.3) features=sample-writer/since-0-1-3 ;;
  0.1.4) features=sample-writer/since-0-1-4 ;;
  0.1.5) features=sample-writer/since-0-1-5,waltz-sql/entities ;;
  *) features=sample-writer/since-0-2-0,waltz-sql/entities ;;
esac
programs=${CARGO_TARGET_DIR:-$tree/target}/debug
if [ -z "$waltz" ]; then
  packages+=(-p waltz-server)
  waltz=$programs/waltz features+=' waltz-server/http'
  # The program of 0.1.2 does not compile without TLS.
  [ "$version" != 0.1.2 ] || features+=' waltz-server/tls'
fi
CARGO_PROFILE_DEV_DEBUG=false cargo build "${packages[@]}" --no-default-features --features "$features"

unshare --map-root-user --net --uts --mount "$here/write.sh" "$version" "$waltz" "$programs/sample-writer"
