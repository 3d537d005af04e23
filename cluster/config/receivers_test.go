// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWithoutReceivers(t *testing.T) {
	b := Bundle{"token": []byte("t"), "password": []byte("p"), MainFile: []byte(`
global: {external_labels: {zone: 007}}
remote_write:
- url: https://user:hunter2@store.invalid/hunter2?key=hunter2
  basic_auth: &login {username: u, password_file: password}
alerting:
  alertmanagers:
  - static_configs: [{targets: ["am.invalid:9093"]}]
    bearer_token_file: token
  - file_sd_configs: [{files: [/etc/alertmanagers.yml]}]
scrape_configs:
- job_name: a
  basic_auth: {<<: *login}
storage: {tsdb: {retention: {time: 1y}}}
`)}
	receivers, err := b.Receivers()
	require.NoError(t, err)
	require.Equal(t, []string{
		"Alertmanager http://am.invalid:9093", "Alertmanagers from file_sd_configs", "remote_write endpoint https://store.invalid",
	}, receivers)

	without, err := b.WithoutReceivers()
	require.NoError(t, err)
	require.NoError(t, without.Validate())
	require.Equal(t, []string{"password", MainFile}, without.names())
	want, err := parseMain(b[MainFile])
	require.NoError(t, err)
	want.RemoteWriteConfigs, want.AlertingConfig.AlertmanagerConfigs = nil, nil
	got, err := parseMain(without[MainFile])
	require.NoError(t, err)
	require.Equal(t, want.String(), got.String())

	_, err = Bundle{MainFile: []byte(`<<: {remote_write: [{url: "http://store.invalid"}]}`)}.WithoutReceivers()
	require.ErrorContains(t, err, "cannot remove")
}
