#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# The first process of a container: turns a Debian tree into a machine, and becomes its systemd.
set -eu

if [ ! -d /home/reader ]; then
  # These units would change the kernel, which belongs to the host.
  systemctl --quiet mask systemd-sysctl.service systemd-binfmt.service systemd-modules-load.service \
    proc-sys-fs-binfmt_misc.automount systemd-pstore.service modprobe@.service dev-hugepages.mount \
    sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount \
    sys-fs-fuse-connections.mount fstrim.timer e2scrub_reap.service e2scrub_all.timer getty.target
  # The tree has the packages of all machines, because no machine can reach a mirror.
  systemctl --quiet disable haproxy.service prometheus.service apt-daily.timer apt-daily-upgrade.timer
  rm -f /etc/machine-id /var/lib/dbus/machine-id
  systemd-machine-id-setup
  # As on Ubuntu Server, apt restarts every service whose binary it has replaced.
  # shellcheck disable=SC2016
  echo '$nrconf{restart} = "a";' >/etc/needrestart/conf.d/automatic.conf
  echo 'reader ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/reader
  echo 'StrictHostKeyChecking accept-new' >/etc/ssh/ssh_config.d/new-hosts.conf
  useradd --create-home --shell /bin/bash reader
fi

# As on an installed Debian, the machine's own name resolves to a loopback address.
printf '127.0.0.1 localhost\n127.0.1.1 %s\n' "$(uname -n)" >/etc/hosts
# The cgroup namespace confines these mounts to the container's own cgroup.
for path in $(findmnt --noheadings --list --types cgroup,cgroup2 --output TARGET); do
  mount -o remount,bind,rw "$path"
done
# The kernel's boot ID is that of the host. Like systemd-nspawn, give each boot its own.
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
exec /lib/systemd/systemd
