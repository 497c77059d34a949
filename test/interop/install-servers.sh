#!/usr/bin/env bash
# Installs Redis and PostgreSQL if this machine lacks them: as root from Debian's packages, and otherwise from
# conda-forge into DIRECTORY/env, whose bin/ the caller adds to the PATH. Usage: install-servers.sh DIRECTORY
set -euo pipefail
directory=$1
# PostgreSQL runs as another user when root starts it.
chmod a+rx "$directory"

missing=()
command -v redis-server || missing+=(redis-server)
command -v initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' || missing+=(postgresql)

from_debian() {
  [ "$(id -u)" = 0 ] && apt-get update -qq || return
  # This policy keeps the packages from starting their system services.
  if [ ! -e /usr/sbin/policy-rc.d ]; then
    trap 'rm -f /usr/sbin/policy-rc.d' EXIT
    printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
    chmod +x /usr/sbin/policy-rc.d
  fi
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@"
}

if [ ${#missing[@]} -gt 0 ]; then
  from_debian "${missing[@]}" || micromamba create -y -q -p "$directory/env" -c conda-forge "${missing[@]}"
fi
