#!/usr/bin/env bash
# Installs Redis and PostgreSQL if this machine lacks them: as root from Debian's packages, and otherwise from
# conda-forge into DIRECTORY/env, whose bin/ the caller adds to the PATH. As root on Debian it also
# installs Chromium, without which the browser tests skip themselves. Usage: install-servers.sh DIRECTORY
set -euo pipefail
directory=$1
# PostgreSQL runs as another user when root starts it.
chmod a+rx "$directory"

missing=()
command -v redis-server || missing+=(redis-server)
command -v initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' || missing+=(postgresql)

prepare_debian() {
  [ "$(id -u)" = 0 ] && apt-get update -qq || return
  # This policy keeps the packages from starting their system services.
  if [ ! -e /usr/sbin/policy-rc.d ]; then
    trap 'rm -f /usr/sbin/policy-rc.d' EXIT
    printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
    chmod +x /usr/sbin/policy-rc.d
  fi
}
install=(env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends)

if [ ${#missing[@]} -gt 0 ]; then
  { prepare_debian && "${install[@]}" "${missing[@]}"; } ||
    micromamba create -y -q -p "$directory/env" -c conda-forge "${missing[@]}"
fi

install_chromium() {
  # Ubuntu's package is only a script that asks for a snap.
  grep -qx ID=debian /etc/os-release && prepare_debian || return
  # Only the download has a time limit, because an interrupted dpkg leaves packages half installed.
  timeout 180 "${install[@]}" --download-only chromium || return
  "${install[@]}" chromium && return
  # A browser that is on the PATH but cannot start would fail the tests.
  dpkg --remove --force-depends chromium
  return 1
}

command -v chromium || install_chromium || echo 'Chromium was not installed.'
