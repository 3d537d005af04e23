// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package compose runs the Compose files of deploy/compose on Docker Engine, and kills, stops,
// pauses, disconnects and upgrades the nodes under writes, scrapes and alerts.
//
// A second Compose project must be refused on the volumes of the first. The commands of
// docs/how-to/compose.md run as they are printed, on compose.test.yaml.
//
// Run "make image-root", and then the tests through test/tools/scripts/containers.sh; a plain
// "go test" skips them. The images of HAProxy, Alertmanager and node_exporter hold this machine's
// binaries, and Grafana is left out, so that no registry is needed. Each test has its own project,
// server image, volumes, subnets and ports, because the engine may be the developer's.
package compose
