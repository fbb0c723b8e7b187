#!/usr/bin/env bash
# Packs a program (cargo build --profile dist -p waltz-server) into a Debian package:
# deploy/debian/build.sh [PROGRAM] [DIRECTORY]
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
program=$(realpath "${1:-$root/target/dist/waltz}")
target=$(realpath "${2:-$root/target}")
version=$("$program" --version | cut -d' ' -f2)
# apt must see a later commit as a newer version.
committed=$(git -C "$root" log -1 --format=%cd --date=format:%Y%m%d.%H%M%S 2>/dev/null || true)
version+=${committed:++$committed}
architecture=$(dpkg --print-architecture)
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
chmod 755 "$tree"

install -Dm755 "$program" "$tree/usr/bin/waltz"
strip --strip-debug "$tree/usr/bin/waltz"
install -Dm644 "$root/deploy/systemd/waltz.service" "$tree/usr/lib/systemd/system/waltz.service"
install -d "$tree/etc/waltz"
"$program" config example | sed 's|^#* *data = .*|data = "/var/lib/waltz"|' >"$tree/etc/waltz/waltz.toml"
"$program" config check "$tree/etc/waltz/waltz.toml" >/dev/null

"$program" man "$tree/usr/share/man/man1"
gzip -9n "$tree"/usr/share/man/man1/*
completions=$tree/usr/share
install -d "$completions"/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
"$program" completions bash >"$completions/bash-completion/completions/waltz"
"$program" completions zsh >"$completions/zsh/vendor-completions/_waltz"
"$program" completions fish >"$completions/fish/vendor_completions.d/waltz.fish"

install -Dm644 "$root/LICENSE" "$tree/usr/share/doc/waltz/copyright"
install -Dm644 "$root/deploy/README.md" "$tree/usr/share/doc/waltz/deploy/README.md"
install -Dm644 -t "$tree/usr/share/doc/waltz/docs" "$root"/docs/*.md

# dpkg-shlibdeps finds the oldest versions of the libraries that have the program's symbols. It insists on this file.
mkdir "$tree/debian"
touch "$tree/debian/control"
# Debian's own libraries come first: a GCC that was installed from source has a libgcc_s that belongs to no package.
libraries=$(cd "$tree" && dpkg-shlibdeps -O "-l/usr/lib/$(dpkg-architecture --query DEB_HOST_MULTIARCH)" usr/bin/waltz)
rm -r "$tree/debian"

install -Dm755 -t "$tree/DEBIAN" "$root"/deploy/debian/{postinst,prerm}
echo /etc/waltz/waltz.toml >"$tree/DEBIAN/conffiles"
# postinst runs useradd (passwd), and the unit runs /bin/kill (procps). An archive in S3 needs the CA certificates.
cat >"$tree/DEBIAN/control" <<END
Package: waltz
Version: $version
Architecture: $architecture
Maintainer: Waltz maintainers <maintainers@waltz.invalid>
Installed-Size: $(du -sk --exclude=DEBIAN "$tree" | cut -f1)
Depends: ${libraries#shlibs:Depends=}, passwd, procps
Recommends: ca-certificates
Section: database
Priority: optional
Description: replicated log with optimistic locking
 Services append transactions, and build their databases from the same log. A
 transaction commits only if nothing that it depends on has changed.
END
dpkg-deb --root-owner-group --build "$tree" "$target/waltz_${version}_$architecture.deb" >&2
echo "$target/waltz_${version}_$architecture.deb"
