#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: install-files.sh DIR OWNER STATE ACTION <ARCHIVE
#
# Installs files in DIR by renaming them, so that a reader sees the old or the new version of each.
# STATE is that of inspect.sh. ACTION is none, start, haproxy or nginx. The tar archive has files/,
# the lists "changed", "removed" and "kept", and at its end the manifest. Each file in "kept" is first
# copied to NAME.old-TIME.
#
# A load balancer gets its previous files back if the run fails, because it would otherwise fail at
# its next start. nginx can only check the files in their final place.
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

stage=.deucalion-apply previous=.deucalion-previous
# How the load balancer was told to load the new files, and whether it was running before.
verb='' was_active=''

copy() {
  cp -a -T "$1" $stage/copy
  find $stage/copy -type f -exec sync {} +
  mkdir -p "$(dirname "$2")"
  mv -f -T $stage/copy "$2"
  sync "$(dirname "$2")"
}

# remember NAME lets roll_back restore or remove a file. After a run that was killed, the state before
# that run counts, because only it is known to work.
remember() {
  if [ ! -d $previous ] || [ -e "$previous/files/$1" ] || [ -L "$previous/files/$1" ] || [ -e "$previous/absent/$1" ]; then
    return 0
  elif [ -e "./$1" ] || [ -L "./$1" ]; then
    copy "./$1" "$previous/files/$1"
  else
    copy $stage/empty "$previous/absent/$1"
  fi
}

roll_back() {
  find $previous/files ! -type d -printf '%P\n' | while IFS= read -r name; do
    mv -f -T "$previous/files/$name" "./$name" || exit
  done || return
  find $previous/absent ! -type d -printf '%P\0' | xargs -0 rm -f -- || return
  sync -f .
  rm -rf $previous
  if [ -n "$was_active" ]; then
    # systemd refuses to start a service that has just failed several times.
    systemctl reset-failed "$action"
    systemctl "$verb" "$action"
  elif [ -n "$verb" ]; then
    systemctl stop "$action"
  fi 9<&- </dev/null
  echo "the previous files of $action are back in place" >&2
}

finish() {
  set +e
  trap '' INT TERM
  [ ! -d $previous ] || roll_back
  rm -rf $stage
}

workers() { grep -ls "^PPid:[[:space:]]*$1$" /proc/[0-9]*/status || true; }

# load VERB makes the load balancer use its files. A reload only sends a signal, and succeeds even if
# the program then fails to bind a port and keeps its old configuration. New workers are the proof.
load() {
  if systemctl is-active --quiet "$action"; then was_active=true; fi
  verb=$1 master='' old=''
  [ "$verb" = restart ] || master=$(systemctl show --value --property=MainPID "$action")
  [ "${master:-0}" = 0 ] || old=$(workers "$master")
  systemctl "$verb" "$action"
  waited=0
  while [ -n "$old" ] && ! workers "$master" | grep -qvxF "$old"; do
    if [ $((waited += 1)) -gt 60 ]; then
      echo "$action has not loaded the new files; its log has the reason, such as a port that is in use" >&2
      exit 1
    fi
    sleep 1
  done
  systemctl enable --now "$action"
}

rm -rf $stage
trap finish EXIT
trap 'exit 1' INT TERM
# The files must not be left unchecked if the connection ends.
trap '' HUP PIPE
mkdir -m 700 $stage
tar -x -m -p --no-same-owner -f - -C $stage
chown -R "$owner:" $stage/manifest $stage/files
: >$stage/empty
find $stage -type f -exec sync {} +
case $action in
haproxy | nginx) (umask 077 && mkdir -p $previous/files $previous/absent) ;;
esac
remember deucalion.generation.next
cat $stage/changed $stage/removed | while IFS= read -r name; do remember "$name"; done
suffix=old-$(date -u +%Y%m%dT%H%M%SZ)
while IFS= read -r name; do
  remember "$name.$suffix"
  copy "./$name" "./$name.$suffix"
done <$stage/kept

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
  if [ "$(variables)" = "$loaded" ]; then load reload-or-restart; else load restart; fi
  ;;
nginx)
  nginx -t
  load reload-or-restart
  ;;
esac 9<&- </dev/null
[ ! -d $previous ] || mv $previous $stage/
mv -f deucalion.generation.next deucalion.generation
sync .
