# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Lets compose.yaml use the volumes of a project that was created with 0.9.0 or earlier:
#
#   echo COMPOSE_FILE=compose.yaml:compose.old-volumes.yaml >>.env
#
# Their names do not depend on the project, so they are external: Compose neither creates nor deletes
# them, and "docker compose down --volumes" cannot delete the data of another project.

volumes:
  key: {external: true, name: "${DEUCALION_VOLUME_PREFIX:-compose}_key"}
  node1: {external: true, name: "${DEUCALION_VOLUME_PREFIX:-compose}_node1"}
  node2: {external: true, name: "${DEUCALION_VOLUME_PREFIX:-compose}_node2"}
  node3: {external: true, name: "${DEUCALION_VOLUME_PREFIX:-compose}_node3"}
  alertmanager: {external: true, name: "${DEUCALION_VOLUME_PREFIX:-compose}_alertmanager"}
  grafana: {external: true, name: "${DEUCALION_VOLUME_PREFIX:-compose}_grafana"}
