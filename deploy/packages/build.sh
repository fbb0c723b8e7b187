#!/usr/bin/env bash
# Builds all packages of a release for this machine's platform into one folder, and prints its path.
#
#   deploy/packages/build.sh [OPTION...] [FOLDER]
#
#   FOLDER            a new or empty folder; by default, target/packages is replaced
#   --program FILE    packs this build of `waltz` instead of building one
#   --quick           builds without optimization and compresses less; such packages are only for tests
set -euo pipefail
umask 022
root=$(cd "$(dirname "$0")/../.." && pwd)
usage() { sed -n '2,8s/^# \?//p' "$0" >&2; exit 2; }
refuse() { echo "error: $1" >&2; exit 2; }

folder='' program=''
program_profile=dist client_profile=release gzip_level=9 stripped=debug
while [ $# != 0 ]; do
  case $1 in
    --program)
      [ $# -ge 2 ] || usage
      program=$(realpath -e "$2")
      shift
      ;;
    --quick)
      program_profile=dev client_profile=quick gzip_level=1 stripped=all
      export DPKG_DEB_COMPRESSOR_TYPE=none
      ;;
    -*) usage ;;
    *)
      [ -z "$folder" ] || usage
      folder=$(realpath -m "$1")
      [ ! -e "$folder" ] || [ -z "$(ls -A "$folder")" ] || refuse "$folder is not empty; name a new or empty folder"
      ;;
  esac
  shift
done

cd "$root"
# The steps below look for their results under target/ and bindings/target/.
unset CARGO_TARGET_DIR
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
venv=$root/bindings/target/venv
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
packages=$work/packages
mkdir "$packages"

prepare_tools() {
  local tool tools=(cargo cc dpkg-deb dpkg-shlibdeps javac mvn objdump python3 strip)
  for tool in "${tools[@]}"; do
    command -v "$tool" >/dev/null || refuse "$tool is not on the path; install the tools in deploy/README.md, \"Packages\""
  done
  [ -x "$venv/bin/pip" ] || python3 -m venv "$venv"
  "$venv/bin/pip" install --quiet 'maturin>=1.9.4,<2' wheel
}

prepare_program() {
  if [ -z "$program" ]; then
    cargo build --profile "$program_profile" --locked -p waltz-server
    program=target/${program_profile/dev/debug}/waltz
  fi
  local found
  found=$("$program" --version)
  [ "$found" = "waltz $version" ] || refuse "$program is \"$found\"; pass a build of this checkout's version, $version"
  install -D "$program" "$work/waltz/bin/waltz"
  program=$work/waltz/bin/waltz
  strip "--strip-$stripped" "$program"
}

pack_archive() {
  cp LICENSE deploy/systemd/waltz.service "$work/waltz"
  tar --create --owner=0 --group=0 --directory "$work" waltz |
    gzip "-$gzip_level" >"$packages/waltz-$version-linux-$(uname -m).tar.gz"
}

# This wheel must not require the client's wheel: pip would look for that name on PyPI, where it is an unrelated package.
pack_program_wheel() {
  local prefix=$work/wheel/waltz_server-$version glibc
  glibc=$(objdump --private-headers "$program" | grep -oP 'GLIBC_\K2\.\d+' | sort --version-sort | tail -1) ||
    refuse 'the wheel needs a program that is linked dynamically with glibc; build one for a *-linux-gnu target'
  install -D "$program" "$prefix.data/scripts/waltz"
  install -Dm644 LICENSE "$prefix.dist-info/licenses/LICENSE"
  cat >"$prefix.dist-info/METADATA" <<END
Metadata-Version: 2.4
Name: waltz-server
Version: $version
Summary: The node and the commands of Waltz, a replicated write-ahead log with optimistic locking
License-Expression: Apache-2.0
License-File: LICENSE
END
  cat >"$prefix.dist-info/WHEEL" <<END
Wheel-Version: 1.0
Generator: deploy/packages/build.sh
Root-Is-Purelib: false
Tag: py3-none-manylinux_${glibc/./_}_$(uname -m)
END
  "$venv/bin/wheel" pack --dest-dir "$packages" "$work/wheel"
}

add_to_maven_repository() { # PROJECT ARTIFACT
  local destination=$packages/maven/waltz/$2/$version file
  install -Dm644 "$1/pom.xml" "$destination/$2-$version.pom"
  cp "$1/target/$2-$version"{,-sources,-javadoc}.jar "$destination"
  for file in "$destination"/*; do sha1sum "$file" | cut -d' ' -f1 >"$file.sha1"; done
}

pack_clients() {
  (cd bindings/python && PATH=$venv/bin:$PATH maturin build --profile "$client_profile" --out "$packages")
  mvn --batch-mode --quiet --file deploy/packages package -Dmaven.test.skip -Dcargo.profile="$client_profile"
  add_to_maven_repository bindings/java waltz-client
  add_to_maven_repository bindings/spring waltz-spring-boot-starter
}

{
  prepare_tools
  prepare_program
  pack_clients
  pack_archive
  pack_program_wheel
  deploy/debian/build.sh "$program" "$packages" >/dev/null
} >&2
(cd "$packages" && find . -type f -printf '%P\n' | sort | xargs sha256sum) >"$work/SHA256SUMS"

if [ -z "$folder" ]; then
  folder=$root/target/packages
  rm -rf "$folder"
fi
mkdir -p "$folder"
mv "$packages"/* "$work/SHA256SUMS" "$folder"
echo "$folder"
