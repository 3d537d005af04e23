// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"

	"github.com/alecthomas/kingpin/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/history/backup"
)

func backupCommand(stdout, stderr io.Writer) job {
	app := kingpin.New("deucalion backup", "Back up all data on the nodes of a cluster. Blocks of earlier backups are verified, and reused or repaired. "+
		"The server must run with --web.enable-admin-api. See also \"deucalion backup list\", \"deucalion backup verify\" and \"deucalion backup delete\".")
	to := app.Flag("to", "Destination. "+locationHelp).Required().String()
	keep := app.Flag("keep", "Number of backups of this cluster to keep. Older ones are removed after a successful backup. 0 keeps all.").Default("0").Int()
	tempDir := tempDirFlag(app)
	node := addNodeFlags(app)
	return job{app: app, node: node, action: "making a backup", work: func(ctx context.Context) error {
		if *keep < 0 {
			return errors.New("--keep must not be negative; 0 keeps all backups")
		}
		b, err := openDestination(*to)
		if err != nil {
			return err
		}
		temp, err := tempDir()
		if err != nil {
			return err
		}
		repo := backup.NewRepository(b, temp, commandLogger(stderr))
		made, err := repo.Take(ctx, node.URL)
		if err != nil {
			return err
		}
		fmt.Fprintf(stdout, "backup %s of cluster %s at log index %d: %s\n", made.Name(), made.ClusterID, made.Index, backupSize(made))
		printPolicyExclusions(stderr, made.RetentionPolicy)
		if t := made.LongTerm; t != nil && t.Kept > 0 {
			fmt.Fprintf(stderr, "long-term storage is not copied; samples before %s may be only in its bucket\n", formatTime(t.Kept))
		}
		if *keep == 0 {
			return nil
		}
		removed, err := repo.Prune(ctx, made, *keep)
		for _, name := range removed {
			commandLogger(stderr).Info("Removed an old backup", "name", name)
		}
		if err != nil {
			return fmt.Errorf("the backup is complete, but removing old backups failed: %w", err)
		}
		return nil
	}}
}

func backupSize(b *backup.Backup) string {
	size := fmt.Sprintf("%d blocks, %s", len(b.Blocks), formatBytes(b.Bytes()))
	if n := len(b.RuleGroups); n > 0 {
		size += fmt.Sprintf(", %d rule groups", n)
	}
	return size
}

// clusterSelectorFlags adds the flags that select one of several clusters in a backup location.
func clusterSelectorFlags(app *kingpin.Application) func() backup.Selector {
	external := app.Flag("external-label", "Select the cluster with exactly these external labels, as name=value. Repeat for each label.").StringMap()
	id := app.Flag("cluster-id", "Select the cluster with this ID, as shown by \"deucalion backup list\".").String()
	return func() backup.Selector { return backup.Selector{ClusterID: *id, Labels: labels.FromMap(*external)} }
}

func backupListCommand(stdout, stderr io.Writer) job {
	app := kingpin.New("deucalion backup list", "List backups, oldest first.")
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	selector := clusterSelectorFlags(app)
	asJSON := outputFlag(app)
	return job{app: app, action: "listing backups", work: func(ctx context.Context) error {
		b, err := openSource(*from)
		if err != nil {
			return err
		}
		l, err := backup.NewRepository(b, "", commandLogger(stderr)).List(ctx)
		if err != nil {
			return err
		}
		matching := slices.DeleteFunc(slices.Clone(l.Backups), func(b *backup.Backup) bool { return !selector().Matches(b) })
		unreadable := slices.Sorted(maps.Keys(l.Unreadable))
		for _, name := range unreadable {
			fmt.Fprintf(stderr, "warning: %s\n", l.Unreadable[name])
		}
		if len(matching) == 0 {
			fmt.Fprintf(stderr, "None of the %d backups at this location matches. --from takes the value that --to had, and --external-label takes name=value without quotes.\n", len(l.Backups))
		}
		if asJSON() {
			return printJSON(stdout, backupsJSON(matching, l.Unreadable))
		}
		w := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintln(w, "NAME\tCLUSTER\tLABELS\tFROM\tTO\tBLOCKS\tSIZE")
		for _, b := range matching {
			start, end, ok := backupRange(b)
			if !ok {
				start, end = "-", "-"
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%d\t%s\n", b.Name(), b.ClusterID, labels.FromMap(b.Labels), start, end, len(b.Blocks), formatBytes(b.Bytes()))
		}
		for _, name := range unreadable {
			fmt.Fprintf(w, "%s\tunreadable\t-\t-\t-\t-\t-\n", name)
		}
		return w.Flush()
	}}
}

// backupRange returns the time range of a backup, or false if it has no blocks.
func backupRange(b *backup.Backup) (from, to string, ok bool) {
	n := len(b.Blocks)
	if n == 0 {
		return "", "", false
	}
	return formatTime(b.Blocks[0].MinTime), formatTime(min(b.Blocks[n-1].MaxTime, b.Time.UnixMilli())), true
}

func backupVerifyCommand(stdout, stderr io.Writer) job {
	app := kingpin.New("deucalion backup verify", "Read a backup and compare it with its checksums.")
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	name := app.Flag("backup", "Name of the backup. Default: the newest backup of each cluster.").String()
	selector := clusterSelectorFlags(app)
	tempDir := tempDirFlag(app)
	asJSON := outputFlag(app)
	return job{app: app, action: "checking the backup", work: func(ctx context.Context) error {
		b, err := openSource(*from)
		if err != nil {
			return err
		}
		temp, err := tempDir()
		if err != nil {
			return err
		}
		repo, s := backup.NewRepository(b, temp, commandLogger(stderr)), selector()
		s.Name = *name
		selected, err := repo.Select(ctx, s)
		var rows []backupJSON
		for _, b := range selected {
			failure := repo.Verify(ctx, b, progress(stderr, "checked"))
			err, rows = errors.Join(err, failure), append(rows, newBackupJSON(b, failure))
			if failure == nil && !asJSON() {
				fmt.Fprintf(stdout, "backup %s is good: %s, cluster %s %s\n", b.Name(), backupSize(b), b.ClusterID, labels.FromMap(b.Labels))
			}
		}
		if asJSON() && len(rows) > 0 {
			return errors.Join(err, printJSON(stdout, rows))
		}
		return err
	}}
}

func backupDeleteCommand(stdout, stderr io.Writer) job {
	app := kingpin.New("deucalion backup delete", "Delete one backup of any cluster, and the blocks that no other backup needs.")
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	name := app.Flag("backup", "Name of the backup.").Required().String()
	return job{app: app, action: "deleting the backup", work: func(ctx context.Context) error {
		b, err := openSource(*from)
		if err != nil {
			return err
		}
		deleted, err := backup.NewRepository(b, "", commandLogger(stderr)).Delete(ctx, *name)
		if deleted != "" {
			fmt.Fprintf(stdout, "deleted backup %s\n", deleted)
		}
		return err
	}}
}
