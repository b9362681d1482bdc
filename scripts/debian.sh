# shellcheck shell=bash
# Functions that put programs from any suite of Debian into target/. They install nothing, so they start no service.
# Source this file at the root of the clone. `cpu` names the processor of the programs.
cpu=$(uname -m)

# Runs apt-get with the lists and the cache in target/, not in /var. It names the cache files, because container
# images turn them off.
apt() {
  local arch=${cpu/x86_64/amd64}
  apt-get -q -o APT::Architecture="${arch/aarch64/arm64}" -o APT::Architectures="${arch/aarch64/arm64}" \
    -o Dir::State="$apt" -o Dir::State::status="$apt/status" -o Dir::Cache="$apt/cache" \
    -o Dir::Etc::sourcelist="$apt/sources.list" -o Dir::Etc::sourceparts=/dev/null \
    -o Dir::Etc::preferencesparts=/dev/null -o APT::Install-Recommends=false -o APT::Sandbox::User=root \
    -o Dir::Cache::pkgcache=pkgcache.bin -o Dir::Cache::srcpkgcache=srcpkgcache.bin \
    -o APT::Default-Release= -o Debug::NoLocking=true "$@"
}

# Unpacks Debian packages and their dependencies:  unpack SUITE FOLDER PACKAGE...
unpack() {
  local suite=$1 folder=$2 mirror archive
  apt=$PWD/target/debian/$suite-$cpu
  mirror=$(scripts/debian-mirror)
  mkdir -p "$apt" "$folder"
  {
    flock 9 # Several test scripts can use one suite at once.
    mkdir -p "$apt/lists/partial" "$apt/cache/archives/partial"
    [ -e "$apt/status" ] || : >"$apt/status"
    printf "%s [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main\n" deb deb-src \
      >"$apt/sources.list"
    apt update
    apt install -y --download-only "${@:3}"
    for archive in "$apt"/cache/archives/*.deb; do dpkg -x "$archive" "$folder"; done
    rm -r "$apt/cache/archives"
  } 9<"$apt"
}

# Writes a script that starts a program with the loader and the libraries from its suite. PROGRAM is relative to /usr.
#
#   wrap FOLDER PROGRAM SCRIPT [VARIABLE=VALUE ...]
wrap() {
  local folder=$1 program=$2 path=$3 loader libraries variable emulator=
  [ "$cpu" = "$(uname -m)" ] || emulator=qemu-$cpu
  # Debian's programs for Arm sign their return addresses. QEMU's own algorithm for that is much faster than Arm's.
  [ "$emulator" != qemu-aarch64 ] || emulator+=" -cpu max,pauth-impdef=on"
  # The link in lib64 can point to the host's loader.
  loader=$(find "$folder" \( -name 'ld-linux-*.so.*' -o -name 'ld-musl-*.so.*' \) ! -path '*/lib64/*' | head -1)
  libraries=$(find "$folder" -type d -path '*/lib/*-linux-gnu' | paste -sd:)
  {
    echo '#!/bin/sh'
    for variable in "${@:4}"; do echo "export \"$variable\""; done
    echo "exec $emulator \"$loader\" --argv0 \"${program##*/}\" --library-path \"$libraries\" \"$folder/usr/$program\" \"\$@\""
  } >"$path"
  chmod +x "$path"
}
