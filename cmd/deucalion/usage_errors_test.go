// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestMistakesNameTheFlag(t *testing.T) {
	for line, want := range map[string]string{
		"--cluster.peer=http://me:hunter@node1:9190": "--cluster.peer takes an address such as node1 or node1:9190, not a URL",
		"--cluster.peer=http://node1":                "--cluster.peer takes an address",
		"--cluster.peer=a,b":                         "repeat the flag",
		"--cluster.peer=a b":                         "repeat the flag",
		"--cluster.peer=a:9190,b:9190":               "repeat the flag",
		"--cluster.advertise-address=a,b":            "--cluster.advertise-address takes one address",
		"--cluster.listen-address=http://127.0.0.1":  "--cluster.listen-address takes an address",
		"--web.listen-address=9090":                  "--web.listen-address takes a host and a port",
		"--web.listen-address=a:1,b:1":               "repeat the flag",
		"--log.level=http://me:hunter@node1":         "--log.level: invalid value",

		"--web.remote-write-receiver.replica-label=a,b": "repeat the flag",

		"remove-peer|hunter":            "did you mean --id=ID?",
		"transfer-leader|hunter":        "did you mean --id=ID?",
		"quarantine|lift|hunter":        "did you mean --id=ID?",
		"bucket|forget|hunter":          "did you mean --block=BLOCK?",
		"bucket|verify|hunter":          "did you mean --block=BLOCK?",
		"backup|delete|--from=.|hunter": "did you mean --backup=BACKUP?",
		"restore|hunter":                "did you mean --from=FROM?",
		"backup|./hunter":               "--to=TO",
		"delete-series|hunter":          "did you mean --match=MATCH?",
		"peers|hunter":                  "did you mean --url=URL?",
		"restart|hunter":                "restarts all nodes",
		"remove-peer|--id=node|hunter":  "quote values with spaces",
	} {
		// If a server flag were accepted, the missing file would keep the server from starting.
		args := strings.Split(line, "|")
		if strings.HasPrefix(line, "--") {
			args = append(args, "--config.file="+t.TempDir()+"/missing.yml")
		}
		_, stderr, code := runCLI(t, args...)
		require.Equal(t, cli.ExitUsage, code, line)
		require.Contains(t, stderr, want, line)
		require.NotContains(t, stderr, "hunter", line)
	}
}

func TestCommandComesBeforeFlags(t *testing.T) {
	_, _, code := runCLI(t, "--node.id=x", "digest")
	require.Equal(t, cli.ExitUsage, code)
}
