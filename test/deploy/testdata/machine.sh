#!/bin/bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: machine.sh DIR REPOSITORY
#
# Makes the current mount namespace behave like a separate machine. Writes to the directories
# mounted below go to DIR and are invisible outside the namespace.
set -euo pipefail
dir=$1
for path in /etc /usr/local "$2"; do
  name=${path//\//-}
  mkdir -p "$dir/upper$name" "$dir/work$name"
  mount -t overlay overlay -o "lowerdir=$path,upperdir=$dir/upper$name,workdir=$dir/work$name" "$path"
done
mkdir -p "$dir/state"
mount --bind "$dir/state" /var/lib
mount -t tmpfs tmpfs /run
echo up
while :; do sleep 1; done # bash, as PID 1, reaps orphaned processes
