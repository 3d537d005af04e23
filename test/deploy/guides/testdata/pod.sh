#!/bin/bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: pod.sh DIR VOLUME MOUNT NAME COMMAND...
#
# Runs a container's command with DIR as its root file system, as a kubelet would: as a non-root
# user, with only the volume writable. The caller must provide new namespaces.
set -euo pipefail
dir=$1
volume=$2
mount=$3
hostname "$4"
shift 4
mkdir -p "$dir/proc" "$dir/dev"
mount --bind "$dir" "$dir"
mount -t proc proc "$dir/proc"
mount --bind /dev "$dir/dev"
mount --bind "$volume" "$dir$mount"
mount -o remount,bind,ro "$dir"
exec chroot --userspec=1000:2000 "$dir" "$@"
