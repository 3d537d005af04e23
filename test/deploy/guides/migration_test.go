// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

const migrationPage = "start/migrate.md"

// startPrometheus starts the server to migrate from, with the user and the data directory of Debian's
// package. It returns a query for samples that only this server has.
func (s *site) startPrometheus(machine string) (query string) {
	s.Helper()
	s.machines[machine].Must(s.T, `
		id prometheus || useradd --system --user-group prometheus
		install -d -o prometheus -g prometheus /var/lib/prometheus/metrics2
		echo 'scrape_configs: [{job_name: old, scrape_interval: 1s, static_configs: [{targets: [localhost:9090]}]}]' >/etc/old.yml
		mkdir -p /etc/systemd/system
		cat >/etc/systemd/system/prometheus.service <<-END
			User=prometheus
			ExecStart=prometheus --config.file=/etc/old.yml --storage.tsdb.path=/var/lib/prometheus/metrics2 --web.enable-admin-api
		END
		systemctl start prometheus`)
	s.await("curl -sS '"+machine+":9090/api/v1/query?query=up'", `"1"`)
	return `max(max_over_time(up{job="old"}[1h]))`
}

// prepareMigration gives the cluster directory the retention of the guide's example.
func (s *site) prepareMigration() {
	s.Helper()
	p := s.procedure(migrationPage, "### Prepare the cluster")
	s.run("echo "+p.command("retention.time=")+" >>operator/extra.args", p.command("check config"))
}

func TestPageMigrateSideBySide(t *testing.T) {
	harness.Installed(t, "prometheus")
	s := newCluster(t, "old")
	query := s.startPrometheus("old")

	s.prepareMigration()
	p := s.procedure(migrationPage, "### Run side by side")
	s.run(p.command("deucalion apply"), p.command("scp"))
	require.Contains(t, s.run("deucalion retention show"), "90d")
	snapshot, transfer, found := strings.Cut(p.command("deucalion import"), "\n")
	require.True(t, found)
	name := snapshotName.FindString(s.on("old", snapshot))
	require.Contains(t, transfer, "/NAME")
	for range 2 { // The guide says that the import can be repeated.
		s.on("old", strings.ReplaceAll(transfer, "/NAME", "/"+name))
		s.awaitValue(query, 1, nodeNames...)
	}
	s.run(p.command("offset 1d"))

	s.run("curl -K operator/curlrc -fsS -X POST https://node1:9090/api/v1/admin/tsdb/snapshot")
	export := s.procedure(migrationPage, "## Move back to Prometheus").command("deucalion backup")
	s.on("old", "sudo mount -t tmpfs tmpfs /srv", export)
}

func TestPageMigrateInPlace(t *testing.T) {
	harness.Installed(t, "prometheus")
	s := newSite(t)
	query := s.startPrometheus("node1")
	require.Contains(t, s.on("node1", s.procedure(migrationPage, "### Before you begin").command("status/flags")), "metrics2")
	s.prepareMigration()

	p := s.procedure(migrationPage, "### Migrate in place")
	s.run("mkdir -p ~/deucalion/dist", "cp deucalion.deb ~/deucalion/dist/deucalion_1.deb", p.command("deucalion apply"))
	s.on("node1", p.command("disable --now prometheus"), p.command("move-data"))
	s.run(p.command("config push"))
	s.await("ssh -n node1 sudo journalctl -u deucalion", "Migration from Prometheus is complete")
	require.Contains(t, s.run(p.command("offset 1d")), `"success"`)
	s.awaitValue(query, 1, nodeNames...)
	s.awaitValue(`count(up{job="deucalion"} == 1)`, 3, "node2")
	require.Contains(t, s.run("deucalion retention show"), "90d")

	rollBack := s.procedure(migrationPage, "### Roll back")
	for _, node := range nodeNames {
		s.on(node, rollBack.command("disable --now deucalion"))
	}
	s.on("node1", rollBack.command("move-data"))
	s.await("curl -sS node1:9090/api/v1/query --data-urlencode 'query="+query+"'", `"1"`)
}
