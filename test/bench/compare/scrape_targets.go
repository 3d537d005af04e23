// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

// seriesPerMetric is the number of series of each metric of a target.
const seriesPerMetric = 20

// targetHandler serves the same series at every path. Two of three values never change, as in
// node_exporter.
func targetHandler(series int) http.Handler {
	names, began := make([]string, series), time.Now()
	for i := range names {
		names[i] = fmt.Sprintf(`app_m%d_total{device="dev%d",mode="mode%d",namespace="team-%d"} `, i/seriesPerMetric, i%5, i/5%4, i%3)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		body, seconds := make([]byte, 0, 90*series), time.Since(began).Seconds()
		for i, name := range names {
			v := int64(i)
			if i%3 == 0 {
				v = int64(seconds * float64(i+1))
			}
			body = append(strconv.AppendInt(append(body, name...), v, 10), '\n')
		}
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		_, _ = w.Write(body) // A failed scrape shows in up.
	})
}

// scrapeConfig returns a configuration for the targets in targetFile, or an empty one if there will
// be none.
func scrapeConfig(targets int, targetFile, ruleFile string) string {
	if targets == 0 {
		return "global: {}\n"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "global: {scrape_interval: %s, evaluation_interval: %[1]s}\nrule_files: [%q]\n", scrapeInterval, ruleFile)
	fmt.Fprintf(&b, "scrape_configs:\n- {job_name: app, file_sd_configs: [{files: [%q]}]}\n", targetFile)
	return b.String()
}

// replaceTargets replaces the given share of the targets per hour, until ctx is canceled.
func replaceTargets(ctx context.Context, targetFile, addr string, targets int, share float64) error {
	for replaced := 1; sleep(ctx, time.Duration(float64(time.Hour)/share/float64(targets))) == nil; replaced++ {
		if err := writeTargets(targetFile, addr, targets, replaced); err != nil {
			return err
		}
	}
	return nil
}

// writeTargets writes all targets to targetFile at once. They are paths of the server at addr. Half
// of them are permanent, and the others have been replaced in turn.
func writeTargets(targetFile, addr string, targets, replaced int) error {
	var b bytes.Buffer
	for i := range targets {
		if i >= targets/2 {
			i += replaced
		}
		fmt.Fprintf(&b, "- {targets: [%q], labels: {__metrics_path__: /t%d, instance: host-%[2]d}}\n", addr, i)
	}
	return errors.Join(os.WriteFile(targetFile+".tmp", b.Bytes(), 0o644), os.Rename(targetFile+".tmp", targetFile))
}

// scrapeRules returns groups of two recording rules and five alerts that never fire.
func scrapeRules(groups int) string {
	var b strings.Builder
	b.WriteString("groups:\n")
	for g := range groups {
		fmt.Fprintf(&b, "- name: g%d\n  rules:\n", g)
		fmt.Fprintf(&b, "  - {record: 'instance:m%d:rate', expr: 'sum by (instance) (rate(app_m%[1]d_total[2m]))'}\n", g)
		fmt.Fprintf(&b, "  - {record: 'mode:m%d:max', expr: 'max by (mode) (app_m%d_total)'}\n", g, g+1)
		for k := range 5 {
			fmt.Fprintf(&b, "  - {alert: A%dx%d, expr: 'rate(app_m%[1]d_total{device=\"dev%[2]d\"}[2m]) > 1e9', for: 5m}\n", g, k)
		}
	}
	return b.String()
}
