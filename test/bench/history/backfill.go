// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package history

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// backfillRules follows the downsampling guide.
const backfillRules = `groups:
- name: history
  interval: 5m
  rules:
  - {record: "requests:sum", expr: "sum(requests_0_total)"}
  - {record: "requests:rate5m", expr: "sum(rate(requests_0_total[5m]))"}
`

// RunBackfill backfills a year of sums over all series, and compares their graphs with the raw
// queries. The bucket is a directory, and the node's cache of it is warm.
func RunBackfill(ctx context.Context, o Options) (err error) {
	if o.Dir, err = os.MkdirTemp(o.Dir, "backfill-"); err != nil { // The bucket cannot be reused.
		return err
	}
	o.oneMetric, o.Flags = true, append(o.Flags, "--storage.tsdb.retention.time=1d")
	end, name, err := prepare(ctx, o, o.Dir)
	if err != nil {
		return err
	}
	config, rules := filepath.Join(o.Dir, "objstore.yml"), filepath.Join(o.Dir, "rules.yml")
	for file, text := range map[string]string{
		config: fmt.Sprintf("type: FILESYSTEM\nconfig: {directory: %q}\n", filepath.Join(o.Dir, name)), rules: backfillRules,
	} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			return err
		}
	}
	node, err := newNode(ctx, o, config)
	if err != nil {
		return err
	}
	defer node.close()
	if err := node.restart(ctx); err != nil {
		return err
	}
	server, began := node.servers[0], time.Now()
	from, to := fmt.Sprint(end.Add(-year).Unix()), fmt.Sprint(end.Unix()-1)
	out, err := exec.CommandContext(ctx, o.Bin, "rules", "backfill", "--url="+server.Addr, "--start="+from, "--end="+to, rules).CombinedOutput()
	if err != nil {
		return fmt.Errorf("backfill: %w: %s", err, out)
	}
	blocks, _ := filepath.Glob(filepath.Join(o.Dir, name, "*", "meta.json"))
	fmt.Fprintf(o.Out, "backfilled a year in %.0f s; the bucket has %d blocks\n", time.Since(began).Seconds(), len(blocks))
	if err := node.waitIdle(ctx); err != nil {
		return err
	}
	fmt.Fprint(o.Out, "\n| Raw query | CPU | Backfilled query | CPU | Ratio |\n|---|---|---|---|---|\n")
	for i, pair := range [][2]string{
		{"sum(requests_0_total)", "requests:sum"},
		{"sum(rate(requests_0_total[6h]))", "avg_over_time(requests:rate5m[6h])"},
	} {
		var cpu [2]time.Duration
		var results [2]string
		for j, expr := range pair {
			q := query{expr, "/api/v1/query_range", url.Values{"query": {expr}, "start": {from}, "end": {to}, "step": {"6h"}}}
			if cpu[j], results[j], err = q.warmCPU(ctx, server); err != nil {
				return err
			}
		}
		if results[1] == "[]" || i == 0 && results[0] != results[1] {
			return fmt.Errorf("%s and %s have different results", pair[0], pair[1])
		}
		fmt.Fprintf(o.Out, "| `%s` | %s | `%s` | %s | %.0f |\n", pair[0], cpu[0], pair[1], cpu[1], float64(cpu[0])/float64(cpu[1]))
	}
	return nil
}

// warmCPU returns the server's mean CPU time for the query after a first run, and the result.
func (q query) warmCPU(ctx context.Context, s *local.Server) (cpu time.Duration, result string, err error) {
	if _, result, err = q.run(ctx, s); err != nil {
		return 0, "", err
	}
	before, err := bench.ReadUsage(s.PID())
	if err != nil {
		return 0, "", err
	}
	runs := 0
	for began := time.Now(); time.Since(began) < 3*time.Second; runs++ {
		if _, _, err := q.run(ctx, s); err != nil {
			return 0, "", err
		}
	}
	after, err := bench.ReadUsage(s.PID())
	return ((after.CPU - before.CPU) / time.Duration(runs)).Round(100 * time.Microsecond), result, err
}
