// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package install runs the commands of the installation guide, and of the guides that build on it,
// on Debian machines with systemd, ssh, sudo and apt. The machines are Docker containers.
//
// One cluster goes through a push, changes of flags and users, a change while a machine is off, an
// outdated cluster directory, a crash, reboots, a rebuild, a replaced machine, a scheduled backup
// and an upgrade (testGuides). Others are upgraded from the last release. The Ansible playbook must
// roll out a valid file, and stop at an invalid one.
//
// "make test-deploy RUN=install" provides a Docker engine and these variables:
//
//   - DEUCALION_PACKAGE: the path of the Debian package.
//   - DEUCALION_PACKAGE_VERSION: the version that its binary must report.
//   - DEUCALION_RELEASED_PACKAGE: the path of the Debian package of the last release.
//   - DEUCALION_DEBIAN_TREE: the path of a tar file with the root file system of the machines.
package install
