#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Installs the missing programs that the tests, scripts and linters need, for "make deps". Nothing
# else installs system packages. It neither starts nor enables services.
#
# Programs that Debian lacks come from conda-forge. They are linked into deucalion/bin in the user's
# cache directory, which test/runner adds to PATH.
set -euo pipefail
exec </dev/null

cache=${XDG_CACHE_HOME:-$HOME/.cache}/deucalion
PATH=$PATH:$cache/bin:/usr/sbin:/sbin
# Each entry is PROGRAM=PACKAGE, or one name for both.
programs=(
  # Builds and linters. The race detector needs a C compiler.
  gcc git make luacheck=lua-check shellcheck
  # Peers and clients.
  prometheus promtool prometheus-alertmanager haproxy nginx caddy chromium
  prometheus-blackbox-exporter prometheus-node-exporter
  # Commands in the guides.
  curl htpasswd=apache2-utils jq openssl rsync systemd-analyze=systemd
  # Fault injection.
  ip=iproute2 iptables mkfs.ext4=e2fsprogs mkfs.xfs=xfsprogs mount nsenter=util-linux strace
  # Containers.
  debootstrap docker=docker-cli dockerd=docker.io
  # Publishing a release to local servers.
  docker-registry gh
  # Kubernetes.
  busybox=busybox-static containerd nft=nftables pkill=procps /usr/lib/cni/ptp=containernetworking-plugins
)

have() { command -v "$1" >/dev/null; }

as_root() {
  if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi
}

have_compose() {
  docker compose version >/dev/null 2>&1 || [ -x "$cache/bin/docker-compose" ]
}

# missing prints the entries of the programs that are not installed.
missing() {
  local entry
  for entry in "${programs[@]}"; do
    have "${entry%=*}" || echo "$entry"
  done
  have_compose || echo docker-compose
}

# from_conda PROGRAM PACKAGE: installs a program from conda-forge.
from_conda() {
  local prefix=$cache/conda/$2
  echo "Installing $2 from conda-forge"
  rm -rf "$prefix" # An interrupted installation may have left files.
  mkdir -p "$cache/bin" "$cache/conda"
  micromamba create --quiet --yes --prefix "$prefix" --override-channels -c conda-forge "$2" &&
    ln -sf "$prefix/bin/$1" "$cache/bin/$1"
}

# candidate PACKAGE: prints the version that apt would install, if any.
candidate() {
  LC_ALL=C apt-cache policy "^$1\$" | awk '$1 == "Candidate:" && $2 != "(none)" {print $2}'
}

# apt_name PACKAGE: prints this system's name for a package of Debian 13, if it has one. Debian 12
# has no separate packages for the clients, and only the obsolete Compose 1.
apt_name() {
  case $1:$(candidate "$1") in
  promtool:) echo prometheus ;;
  docker-cli:) echo docker.io ;;
  docker-compose: | docker-compose:1.*) [ -z "$(candidate "$1-v2")" ] || echo "$1-v2" ;;
  *:) ;;
  *) echo "$1" ;;
  esac
}

# enabled_units prints the links that make systemd start the units of our servers at boot.
enabled_units() {
  local link
  for link in /etc/systemd/system/*.wants/{caddy,containerd,docker,e2scrub,haproxy,nginx,prometheus,rsync,xfs}*; do
    [ ! -L "$link" ] || echo "$link"
  done
}

# restore_services disables the units that the new packages have enabled, and removes our policy.
restore_services() {
  local link
  for link in $(enabled_units); do
    grep -qxF "$link" <<<"$enabled_before" || as_root rm "$link"
  done
  [ -z "$own_policy" ] || as_root rm -f "$own_policy"
}

# from_apt ENTRY...: installs the packages of the entries.
from_apt() {
  local entry packages policy=/usr/sbin/policy-rc.d
  local apt=(apt-get -qq -o DPkg::Lock::Timeout=600 -o Acquire::Retries=3)
  # The installation can succeed even if an unrelated repository is unreachable.
  as_root "${apt[@]}" update || echo "Warning: some package lists could not be updated." >&2
  mapfile -t packages < <(for entry in "$@"; do apt_name "${entry#*=}"; done | sort -u)
  [ ${#packages[@]} -gt 0 ] || return 0

  enabled_before=$(enabled_units)
  own_policy=
  trap restore_services EXIT
  if [ ! -e "$policy" ]; then
    # A policy that exits with 101 stops packages from starting their services.
    own_policy=$policy
    printf '#!/bin/sh\nexit 101\n' | as_root tee "$policy" >/dev/null
    as_root chmod 755 "$policy"
  fi
  echo "Installing ${packages[*]}"
  as_root env DEBIAN_FRONTEND=noninteractive \
    "${apt[@]}" install --yes --no-install-recommends --no-remove "${packages[@]}"
}

if have apt-get; then
  mapfile -t entries < <(missing)
  [ ${#entries[@]} -eq 0 ] || from_apt "${entries[@]}"
fi
if have micromamba; then
  have_compose || from_conda docker-compose docker-compose
  have minio || from_conda minio minio-server || true # Reported below.
  have traefik || from_conda traefik traefik || true # Reported below.
  # kubernetes.sh adds these to PATH, and reports if they are missing.
  if [ ! -x "$cache/conda/kubernetes/bin/helm" ]; then
    micromamba create --quiet --yes --prefix "$cache/conda/kubernetes" --override-channels -c conda-forge \
      kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4 etcd coredns || true
  fi
fi

have minio || echo 'Warning: the S3 tests of "make test-all" need MinIO.' \
  'Install it, or install micromamba and run "make deps" again.' >&2
have traefik || echo 'Warning: "make test-balancers" needs Traefik 3.7 or newer.' \
  'Install it, or install micromamba and run "make deps" again.' >&2
absent=$(missing)
if [ -n "$absent" ]; then
  echo 'Install these programs with your package manager:' >&2
  awk -F= '{printf "  %-26s Debian 13 package: %s\n", $1, $NF}' <<<"$absent" >&2
  have_compose || echo 'Compose must be version 2 or newer. On Debian 12, install micromamba to get it.' >&2
  exit 1
fi
make --no-print-directory -C "$(dirname "$0")/../../.." check-node
