#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: inspect.sh DIR OWNER PROGRAM [HOST...]
#
# Describes the installation of PROGRAM in DIR, and changes nothing. Each line begins with a keyword,
# because login scripts can print other lines.
set -eu
dir=$1 owner=$2 program=$3
shift 3
echo
if PATH=$PATH:/usr/local/bin command -v "$program" >/dev/null; then echo "installed $program"; fi
for host; do
  if timeout 3 getent hosts "$host" >/dev/null; then echo "resolves $host"; fi
done
# install-files.sh computes the same.
echo "state $(cat "$dir/deucalion.generation" "$dir/deucalion.generation.next" 2>/dev/null | cksum)"
if [ -d "$dir" ]; then
  cd "$dir"
  show() { if [ -f "$2" ]; then awk -v keyword="$1" '{print keyword, $0}' "$2"; fi; }
  show manifest deucalion.generation
  show next deucalion.generation.next
  show flag deucalion.args
  show key cluster.key
  # The files that are still as the distribution's package has them.
  {
    dpkg-query -W -f='${Conffiles}\n' "$program" | awk '{print $2 "  " $1}' | LC_ALL=C md5sum -c || true
    rpm -qc --dump "$program" | awk '{print $4 "  " $1}' | LC_ALL=C sha256sum -c || true
  } 2>/dev/null | sed -n "s|^$dir/\(.*\): OK$|packaged \1|p"
  # The first line of a file from "deucalion init" ends in a checksum of the others.
  for name in haproxy.cfg conf.d/deucalion.conf; do
    [ -f $name ] || continue
    if head -n 1 $name | grep -q "Checksum $(tail -n +2 $name | sha256sum | cut -c -12)$"; then echo "generated $name"; fi
  done
  find -L . -type f -exec sha256sum {} + | sed 's/^/file /'
  find . -type f \( ! -user "$owner" -o ! -perm -400 \) 2>/dev/null | sed 's/^/misowned /'
fi
echo "end $dir"
