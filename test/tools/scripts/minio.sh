#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Prints the path of MinIO, an S3 server, after installing it from conda-forge if necessary. Without
# micromamba it prints nothing, and the tests use a FILESYSTEM bucket instead.
set -euo pipefail

if command -v minio; then
  exit
fi
dir=${XDG_CACHE_HOME:-$HOME/.cache}/deucalion-minio
if [ ! -x "$dir/bin/minio" ]; then
  if ! command -v micromamba >/dev/null; then
    echo "neither minio nor micromamba is installed" >&2
    exit
  fi
  micromamba create -y -p "$dir" --override-channels -c conda-forge minio-server >&2
fi
echo "$dir/bin/minio"
