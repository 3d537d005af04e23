#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# checkout.sh REF DIR: writes the files of the commit REF into the new directory DIR.
set -euo pipefail

if ! git cat-file -e "$1^{commit}"; then
  echo "Commit $1 is not in this clone. If the clone is shallow, run: git fetch --unshallow" >&2
  exit 1
fi
mkdir "$2"
git archive --format=tar "$1" | tar -x -C "$2"
