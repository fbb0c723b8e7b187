#!/usr/bin/env bash
# Builds with profile-guided optimization: an instrumented build runs `workload.sh`, and the compiler
# optimizes a second build with that profile. Prints the binary's path.
#
#   deploy/profiled/build.sh
#
# It needs curl, and the llvm-profdata of the compiler's LLVM: `rustup component add llvm-tools`, or LLVM_PROFDATA.
set -euo pipefail
cd "$(dirname "$0")/../.."
refuse() { echo "$1" >&2; exit 2; }

# These would replace the flags of both builds.
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS
command -v curl > /dev/null || refuse 'the workload needs curl; install it'
profdata=${LLVM_PROFDATA:-$(rustc --print target-libdir)/../bin/llvm-profdata}
llvm=$(rustc --version --verbose | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
[[ $("$profdata" --version 2>&1) == *"LLVM version $llvm."* ]] ||
  refuse "$profdata is no llvm-profdata of LLVM $llvm; run \`rustup component add llvm-tools\`, or set LLVM_PROFDATA"

target=$PWD/target/profiled
counts=$target/counts
build() { # FLAG
  cargo build --profile dist --locked --package waltz-server --bin waltz --target-dir "$target" \
    --config "build.rustflags = ['''$1''']"
}

build "-Cprofile-generate=$counts"
# Build scripts have written profiles, too.
rm -rf "$counts"
deploy/profiled/workload.sh "$target/dist/waltz" >&2
"$profdata" merge --output "$target/waltz.profdata" "$counts"
build "-Cprofile-use=$target/waltz.profdata"
echo "$target/dist/waltz"
