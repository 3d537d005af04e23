// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/history/backup"
)

func restoreCommand(stdout, stderr io.Writer) job {
	app := kingpin.New("deucalion restore", "Fill a new cluster from a backup, and from the blocks that the old cluster or a Thanos sidecar uploaded to the same bucket. "+
		"The samples on all nodes are then compared with the source. The server must run with --web.enable-admin-api.")
	r := &backup.Restore{Logger: commandLogger(stderr), Progress: progress(stderr, "restored")}
	r.Planned = func(p backup.Plan) {
		printRestorePlan(stdout, p)
		if p.Backup != nil && len(p.Backup.RuleGroups) > 0 && !r.SkipRuleGroups {
			fmt.Fprintf(stdout, "restoring stored rule groups: %d; the target cluster will evaluate them and send their alerts\n", len(p.Backup.RuleGroups))
		}
	}
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	app.Flag("backup", "Name of the backup. Default: the newest backup of the source cluster.").StringVar(&r.Name)
	until := app.Flag("until", "Skip samples after this time (RFC 3339).").String()
	app.Flag("skip-rule-groups", "Do not restore the rule groups of the rules API.").BoolVar(&r.SkipRuleGroups)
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
		if err = r.Run(ctx); err == nil {
			fmt.Fprintln(stdout, "Restore complete: the restored samples on every node match the source.")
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
		fmt.Fprintf(w, "blocks skipped: %d; they are older than the local retention, and the target cluster already serves them from its bucket\n", p.Served)
	}
	if p.Expired > 0 {
		fmt.Fprintf(w, "warning: skipping %d blocks that are older than the retention of the target cluster (%s); "+
			"to get them, raise --storage.tsdb.retention.time or, if the source cluster had a retention policy, "+
			"set the same --storage.retention.policy-file, and restore again\n", p.Expired, model.Duration(p.Retention))
	}
}
