#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: install-files.sh DIR OWNER STATE ACTION <ARCHIVE
#
# Installs files in DIR by renaming them, so that a reader sees the old or the new version of each.
# STATE is that of inspect.sh. ACTION is none, start, haproxy or nginx. The tar archive has files/,
# the lists "changed" and "removed", and at its end the manifest.
#
# The manifest gets its final name last. Until then, the next run knows that this one has not
# finished, and which files it may have left.
set -eu
dir=$1 owner=$2 state=$3 action=$4
case $action in
haproxy | nginx)
  command -v "$action" >/dev/null || DEBIAN_FRONTEND=noninteractive apt-get install -y "$action" </dev/null >&2
  ;;
esac
umask 022
mkdir -p "$dir"
cd "$dir"
exec 9<.
if ! flock -n 9 || [ "$(cat deucalion.generation deucalion.generation.next 2>/dev/null | cksum)" != "$state" ]; then
  echo "$dir has changed since the check: either another \"deucalion apply\" is running, or two names lead to this machine" >&2
  exit 1
fi

# A reload of HAProxy interrupts no request, but keeps the old values of presetenv.
variables() { grep -s '^ *presetenv' haproxy.cfg || true; }
loaded=$(variables)
[ ! -e deucalion.generation.next ] || loaded=unknown

stage=.deucalion-apply
rm -rf $stage
trap 'rm -rf $stage' EXIT
mkdir -m 700 $stage
tar -x -m -p --no-same-owner -f - -C $stage
chown -R "$owner:" $stage/manifest $stage/files
find $stage -type f -exec sync {} +
mv -f $stage/manifest deucalion.generation.next
sync .
if [ "$owner" != root ]; then
  chown "$owner:" .
  chmod 750 .
fi
while IFS= read -r name; do
  mkdir -p "$(dirname "./$name")"
  mv -f -T "$stage/files/$name" "./$name"
  sync "$(dirname "./$name")"
done <$stage/changed
while IFS= read -r name; do rm -f "./$name"; done <$stage/removed

# The services must not inherit the lock.
case $action in
start) systemctl enable --now deucalion ;;
haproxy)
  # shellcheck disable=SC1091
  (set -a && if [ -f /etc/default/haproxy ]; then . /etc/default/haproxy; fi && haproxy -c -f haproxy.cfg >&2)
  if [ "$(variables)" = "$loaded" ]; then systemctl reload-or-restart haproxy; else systemctl restart haproxy; fi
  systemctl enable --now haproxy
  ;;
nginx)
  nginx -t
  systemctl reload-or-restart nginx
  systemctl enable --now nginx
  ;;
esac 9<&- </dev/null
mv -f deucalion.generation.next deucalion.generation
sync .
