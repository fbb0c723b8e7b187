# shellcheck shell=bash
# The settings and installation steps that .ci/run and the parts of .ci/release share. Source it in the repository's root.
set -euo pipefail
# A RUSTFLAGS variable, even an empty one, would silently turn the simulation tests off.
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS
# The scripts find the programs that they have built under target/.
unset CARGO_TARGET_DIR
# A test that lacks a database fails instead of being skipped. Nothing is compiled twice.
export CI=true CARGO_INCREMENTAL=0
# `.cargo/config.toml` gives property tests fewer cases unless this is set.
export PROPTEST_CASES=256
export PATH=$PATH:$PWD/target/conda/seaweedfs/bin:$PWD/target/conda/cargo-deny/bin

step() { printf '\n== %s (%ss)\n' "$1" "$SECONDS"; }

fail() {
  echo "error: $*" >&2
  exit 1
}

# Multiplies a duration or a count by WALTZ_TEST_SCALE.
scaled() { echo $(($1 * ${WALTZ_TEST_SCALE:-1})); }
[[ ${WALTZ_TEST_SCALE:-1} =~ ^[1-9][0-9]*$ ]] || fail 'WALTZ_TEST_SCALE must be a whole number, 1 or more'

debian_install() { # PACKAGE...
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -qq --yes --no-install-recommends --no-upgrade "$@" >/dev/null
}

# Installs the programs that are missing. Each must have a Debian package of the same name.
need() { # PROGRAM...
  local program missing=()
  for program; do command -v "$program" >/dev/null || missing+=("$program"); done
  [ ${#missing[@]} = 0 ] || debian_install "${missing[@]}"
}

conda_create() { # PATH PACKAGE
  micromamba create --quiet --yes --prefix "$1" --override-channels --channel conda-forge "$2"
}

conda_install() { conda_create "$PWD/target/conda/$1" "$2"; } # FOLDER PACKAGE

# Without micromamba, the tests that need this object store say SKIPPED.
need_seaweedfs() {
  if ! command -v weed >/dev/null && command -v micromamba >/dev/null; then conda_install seaweedfs seaweedfs; fi
}

# Sets WALTZ_TEST_PGBOUNCER to a PgBouncer that tracks prepared statements. That of Debian 12 is too old, so this unpacks
# Debian 13's together with its C library, and installs neither. Its tests say SKIPPED on other old systems.
need_tracking_pgbouncer() {
  [ -z "${WALTZ_TEST_PGBOUNCER:-}" ] && [ "$(id -u)" = 0 ] && grep -qs '^VERSION_CODENAME=bookworm' /etc/os-release || return 0
  # The servers run as an unprivileged user, who may have no access to the repository.
  local folder=/usr/local/lib/waltz-test-pgbouncer
  export WALTZ_TEST_PGBOUNCER=$folder/pgbouncer
  [ ! -x "$WALTZ_TEST_PGBOUNCER" ] || return 0
  debian_install pgbouncer
  mkdir -p "$folder/lists/partial"
  (
    cd "$folder"
    # shellcheck disable=SC2016
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Codename: bookworm' 'Label: Debian' | sed -n 1p)
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >sources.list
    apt=(apt-get -qq -o "Dir::Etc::sourcelist=$folder/sources.list" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$folder/lists"
      -o "Dir::Cache=$folder")
    "${apt[@]}" update
    "${apt[@]}" download pgbouncer/trixie libc6/trixie
    for package in *.deb; do dpkg-deb --extract "$package" .; done
    libraries=$(dirname "$folder"/usr/lib/*/libc.so.6)
    printf '#!/bin/sh\nexec %s --library-path %s %s "$@"\n' "$libraries"/ld-linux* "$libraries" "$folder/usr/sbin/pgbouncer" >pgbouncer
    chmod 755 pgbouncer
  )
}

# Sets WALTZ_TEST_PROGRAM to the absolute path of a release build of `waltz`. Builds one unless the variable names it.
need_release_program() {
  [ -n "${WALTZ_TEST_PROGRAM:-}" ] || cargo build --release --locked -p waltz-server
  WALTZ_TEST_PROGRAM=$(realpath -e "${WALTZ_TEST_PROGRAM:-target/release/waltz}")
  export WALTZ_TEST_PROGRAM
}

unpack_commit() { # COMMIT FOLDER
  git cat-file -e "$1^{commit}" || fail "this clone lacks the commit $1; run git fetch --unshallow"
  mkdir -p "$2"
  git archive "$1" | tar -x -C "$2"
}

# Unpacks the commit in .ci/previous-release, and prints its folder.
previous_release_sources() {
  local commit sources
  commit=$(cat .ci/previous-release)
  sources=$PWD/target/previous-release/$commit
  unpack_commit "$commit" "$sources" && echo "$sources"
}

# Sets WALTZ_TEST_PREVIOUS_PROGRAM to the absolute path of the previous release's `waltz`. Builds it unless the variable
# names it. No test judges its speed, so only its checksums and its allocator are optimized.
need_previous_program() {
  local sources
  if [ -z "${WALTZ_TEST_PREVIOUS_PROGRAM:-}" ]; then
    step 'build of the previous release'
    sources=$(previous_release_sources)
    (cd "$sources" && cargo build --profile previous --locked -p waltz-server \
      --config=profile.previous.{inherits=\"release\",opt-level=0,codegen-units=16} \
      --config=profile.previous.package.{crc-fast,crc32c,libmimalloc-sys}.opt-level=2)
    WALTZ_TEST_PREVIOUS_PROGRAM=$sources/target/previous/waltz
  fi
  WALTZ_TEST_PREVIOUS_PROGRAM=$(realpath -e "$WALTZ_TEST_PREVIOUS_PROGRAM")
}

# Sets previous_sources and previous_packages to the folders of the previous release's sources and unoptimized packages.
# The first part that needs the packages builds them for all.
need_previous_packages() {
  need_previous_program
  previous_sources=$(previous_release_sources)
  previous_packages=$previous_sources/target/packages
  [ ! -e "$previous_packages/SHA256SUMS" ] || return 0
  step 'the packages of the previous release'
  "$previous_sources/bindings/test" tools
  command -v dpkg-shlibdeps >/dev/null || debian_install dpkg-dev
  "$previous_sources/deploy/packages/build.sh" --quick --program "$WALTZ_TEST_PREVIOUS_PROGRAM"
}

# Runs one test program. With --workspace, its crates have the features of `cargo test --workspace`, so all parts share
# that build.
run_test_program() { cargo test --workspace --locked --test "$1" -- "${@:2}"; } # PROGRAM [ARGUMENT...]

# The same for a program with Rust's test harness, which by itself would pass if the arguments selected no test.
run_tests() { # PROGRAM [ARGUMENT...]
  run_test_program "$@" | awk '{ print; fflush() } /^test result: ok\. [1-9]/ { passed = 1 } END { exit !passed }' ||
    fail "the tests \"$*\" failed, or there are none"
}

# The filters of the tests in tests/e2e/tests/program that the part `program` runs, and .ci/run leaves out.
# shellcheck disable=SC2034
slow_program_tests=(
  archive_storm:: console:: demo:: deploy::a_ drill:: full_disk:: power_cuts:: restore_space:: restored_bank::
)
