// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/internal/expiry"
)

func restoreCommand(stdout, stderr io.Writer) job {
	app := kingpin.New("deucalion restore", "Fill a new cluster from a backup, and from the blocks that the old cluster or a Thanos sidecar uploaded to the same bucket. "+
		"The samples on all nodes are then compared with the source. The server must run with --web.enable-admin-api.")
	r := &backup.Restore{Logger: commandLogger(stderr), Progress: progress(stderr, "restored")}
	var plan backup.Plan
	var result backup.Result
	r.Finished = func(x backup.Result) { result = x }
	r.Planned = func(p backup.Plan) {
		plan = p
		printRestorePlan(stdout, p)
		if p.Backup != nil && len(p.Backup.RuleGroups) > 0 && !r.SkipRuleGroups {
			fmt.Fprintf(stdout, "restoring stored rule groups: %d; the target cluster will evaluate them and send their alerts\n", len(p.Backup.RuleGroups))
		}
	}
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	app.Flag("backup", "Name of the backup. Default: the newest backup of the source cluster.").StringVar(&r.Name)
	until := app.Flag("until", "Skip samples after this time (RFC 3339).").String()
	app.Flag("skip-rule-groups", "Do not restore the rule groups of the rules API.").BoolVar(&r.SkipRuleGroups)
	app.Flag("only-rule-groups", "Restore only the rule groups of the rules API.").BoolVar(&r.OnlyRuleGroups)
	selector := clusterSelectorFlags(app)
	tempDir := tempDirFlag(app)
	node := addNodeFlags(app)
	return job{app: app, node: node, action: "restoring", work: func(ctx context.Context) (err error) {
		if *until != "" {
			if r.Until, err = time.Parse(time.RFC3339, *until); err != nil {
				return fmt.Errorf("--until: %q is not a time such as 2026-12-24T18:00:00Z", *until)
			}
		}
		if r.From, err = openSource(*from); err != nil {
			return err
		}
		if r.TempDir, err = tempDir(); err != nil {
			return err
		}
		r.To, r.Labels, r.ClusterID = node.URL, selector().Labels, selector().ClusterID
		if err = r.Run(ctx); result.RuleGroups+result.KeptRuleGroups > 0 {
			fmt.Fprintf(stdout, "rule groups: %d restored, %d kept in the target cluster's own version\n", result.RuleGroups, result.KeptRuleGroups)
		}
		if err == nil && !r.OnlyRuleGroups {
			printRestoreResult(stdout, plan, result, r.Until)
		}
		return err
	}}
}

func printRestorePlan(w io.Writer, p backup.Plan) {
	if p.Backup != nil {
		fmt.Fprintf(w, "restoring %s: %d blocks\n", p.Backup, p.BackupBlocks)
	}
	if p.BucketBlocks > 0 {
		fmt.Fprintf(w, "restoring long-term storage of %s: %d blocks\n", p.Labels, p.BucketBlocks)
	}
	if p.Deletes > 0 {
		fmt.Fprintf(w, "applying the recorded deletes to long-term storage: %d\n", p.Deletes)
	}
	if p.Served > 0 {
		fmt.Fprintf(w, "blocks skipped: %d; the target cluster already serves them from its bucket\n", p.Served)
	}
	if p.Expired > 0 {
		fmt.Fprintf(w, "warning: skipping %d blocks that are older than the retention of the target cluster; to get them, %s\n", p.Expired, p.Remedy())
	}
}

// printRestoreResult prints the summary of a successful restore.
func printRestoreResult(w io.Writer, p backup.Plan, r backup.Result, until time.Time) {
	if r.Identical > 0 {
		fmt.Fprintf(w, "blocks compared and not imported: %d; the target cluster already serves every sample of them that it retains\n", r.Identical)
	}
	if r.SizeLimit && !p.Bucket {
		fmt.Fprintln(w, "note: the target cluster will drop the oldest samples if they exceed --storage.tsdb.retention.size")
	}
	var except strings.Builder
	if !r.ExpiredBefore.IsZero() {
		fmt.Fprintf(&except, "excluded by the retention: samples before %s\n", formatTime(r.ExpiredBefore.UnixMilli()))
	}
	printPolicyExclusions(&except, r.Policy)
	if !until.IsZero() {
		fmt.Fprintf(&except, "excluded by --until: samples after %s\n", formatTime(until.UnixMilli()))
	}
	if p.Deletes > 0 {
		fmt.Fprintf(&except, "excluded by %d recorded deletes: the matching samples in long-term storage\n", p.Deletes)
	}
	if len(r.Unchecked) > 0 {
		from, to := r.Unchecked[0].MinTime, r.Unchecked[0].MaxTime
		for _, b := range r.Unchecked {
			from, to = min(from, b.MinTime), max(to, b.MaxTime)
		}
		fmt.Fprintf(&except, "possibly missing: %d blocks of long-term storage from %s to %s, which the backup only refers to; "+
			"they are in another location, or have since been compacted, rewritten or removed\n", len(r.Unchecked), formatTime(from), formatTime(to))
	}
	if except.Len() == 0 {
		fmt.Fprintln(w, "Restore complete: the cluster serves every sample of the source.")
		return
	}
	fmt.Fprintf(w, "%sRestore complete: the cluster serves every sample of the source, with the exceptions above.\n", &except)
}

func printPolicyExclusions(w io.Writer, p expiry.Policy) {
	if p.HighestCutoff() == expiry.NoCutoff {
		return
	}
	fmt.Fprintln(w, "excluded by the retention policy, whose first matching rule applies:")
	for _, rule := range p {
		excluded := "nothing"
		if rule.Cutoff != expiry.NoCutoff {
			excluded = "samples before " + formatTime(rule.Cutoff)
		}
		fmt.Fprintf(w, "  %s: %s\n", cmp.Or(rule.Selector(), "all other series"), excluded)
	}
}
