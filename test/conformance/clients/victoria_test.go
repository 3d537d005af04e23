// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package clients_test

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// The commands of the migration guide move every sample of a real VictoriaMetrics to all nodes.
func TestMigrateFromVictoriaMetrics(t *testing.T) {
	t.Parallel()
	harness.Installed(t, "curl")
	dir := t.TempDir()
	victoria := harness.PrepareProgram(t, harness.Build(t, framework.VictoriaMetrics), func(addr string) []string {
		return []string{"-httpListenAddr=" + addr, "-storageDataPath=" + filepath.Join(dir, "victoria"), "-retentionPeriod=100y"}
	})
	require.NoError(t, victoria.Start())
	harness.WaitReady(t, victoria)

	// The history needs several lines per series.
	const samples, step = 25_000, 60_000
	end := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC).UnixMilli()
	series := prompb.TimeSeries{Labels: client.Labels("__name__", "room.temperature", "room", "Küche \"2\"")}
	var values, timestamps []string
	for i := range int64(samples) {
		at, v := end+(i+1-samples)*step, float64(i%1000)/4-20
		text := fmt.Sprint(v)
		switch i {
		case 5:
			v, text = math.Inf(1), `"Infinity"`
		case 6:
			v, text = math.Float64frombits(value.StaleNaN), "null"
		}
		series.Samples = append(series.Samples, prompb.Sample{Timestamp: at, Value: v})
		values, timestamps = append(values, text), append(timestamps, fmt.Sprint(at))
	}
	source := victoria.Client()
	defer source.Close()
	require.NoError(t, source.Write(t.Context(), []prompb.TimeSeries{series}))

	c := harness.New(t, "--storage.tsdb.retention.time=100y")
	shell := func(script string) string {
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", `deucalion() { "$DEUCALION_BIN" "$@"; }`+"\n"+script)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "DEUCALION_CLI_URL="+c.Nodes[0].Addr)
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s\n%s", script, out)
		return string(out)
	}
	shell("curl --fail -X POST " + victoria.Addr + "/internal/force_flush")
	page, err := os.ReadFile("../../../docs/start/migrate.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), "\n## Migrate from VictoriaMetrics\n")
	require.True(t, found)
	section, _, _ = strings.Cut(section, "\n## ")
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
		shell(strings.ReplaceAll(block[1], "victoria:8428", victoria.Addr))
	}

	for _, node := range c.Nodes {
		exported := shell(`deucalion export --match='{"room.temperature",room="Küche \"2\""}' --url=` + node.Addr)
		for field, want := range map[string][]string{"values": values, "timestamps": timestamps} {
			var got []string
			for _, list := range regexp.MustCompile(`"`+field+`":\[(.*?)\]`).FindAllStringSubmatch(exported, -1) {
				got = append(got, strings.Split(list[1], ",")...)
			}
			require.Equal(t, want, got, "%s on %s", field, node.Name)
		}
	}
}
