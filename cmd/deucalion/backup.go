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

func runBackup(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if len(args) > 0 {
		switch args[0] {
		case "list", "ls":
			return runBackupList(ctx, args[1:], stdout, stderr)
		case "verify":
			return runBackupVerify(ctx, args[1:], stdout, stderr)
		case "delete":
			return runBackupDelete(ctx, args[1:], stdout, stderr)
		}
	}
	app := kingpin.New("deucalion backup", "Back up all data on the nodes of a cluster. Blocks of earlier backups are verified, and reused or repaired. "+
		"The server must run with --web.enable-admin-api. See also \"deucalion backup list\", \"deucalion backup verify\" and \"deucalion backup delete\".")
	to := app.Flag("to", "Destination. "+locationHelp).Required().String()
	keep := app.Flag("keep", "Number of backups of this cluster to keep. Older ones are removed after a successful backup. 0 keeps all.").Default("0").Int()
	tempDir := tempDirFlag(app)
	base := nodeURLFlag(app)
	return runCommand(ctx, app, args, stdout, stderr, "making a backup", func(ctx context.Context) error {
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
		made, err := repo.Take(ctx, *base)
		if err != nil {
			return err
		}
		fmt.Fprintf(stdout, "backup %s of cluster %s at log index %d: %s\n", made.Name(), made.ClusterID, made.Index, backupSize(made))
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
	})
}

func backupSize(b *backup.Backup) string {
	return fmt.Sprintf("%d blocks, %s", len(b.Blocks), formatBytes(b.Bytes()))
}

// clusterSelectorFlags adds the flags that select one of several clusters in a backup location.
func clusterSelectorFlags(app *kingpin.Application) func() backup.Selector {
	external := app.Flag("external-label", "Select the cluster with exactly these external labels, as name=value. Repeat for each label.").StringMap()
	id := app.Flag("cluster-id", "Select the cluster with this ID, as shown by \"deucalion backup list\".").String()
	return func() backup.Selector { return backup.Selector{ClusterID: *id, Labels: labels.FromMap(*external)} }
}

func runBackupList(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion backup list", "List backups, oldest first.")
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	selector := clusterSelectorFlags(app)
	return runCommand(ctx, app, args, stdout, stderr, "listing backups", func(ctx context.Context) error {
		b, err := openSource(*from)
		if err != nil {
			return err
		}
		l, err := backup.NewRepository(b, "", commandLogger(stderr)).List(ctx)
		if err != nil {
			return err
		}
		w := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintln(w, "NAME\tCLUSTER\tLABELS\tFROM\tTO\tBLOCKS\tSIZE")
		for _, b := range l.Backups {
			if !selector().Matches(b) {
				continue
			}
			start, end := "-", "-"
			if n := len(b.Blocks); n > 0 {
				start, end = formatTime(b.Blocks[0].MinTime), formatTime(min(b.Blocks[n-1].MaxTime, b.Time.UnixMilli()))
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%d\t%s\n", b.Name(), b.ClusterID, labels.FromMap(b.Labels), start, end, len(b.Blocks), formatBytes(b.Bytes()))
		}
		for _, name := range slices.Sorted(maps.Keys(l.Unreadable)) {
			fmt.Fprintf(w, "%s\tunreadable\t-\t-\t-\t-\t-\n", name)
			fmt.Fprintf(stderr, "warning: %s\n", l.Unreadable[name])
		}
		if !slices.ContainsFunc(l.Backups, selector().Matches) {
			fmt.Fprintf(stderr, "None of the %d backups at this location matches. --from takes the value that --to had, and --external-label takes name=value without quotes.\n", len(l.Backups))
		}
		return w.Flush()
	})
}

func runBackupVerify(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion backup verify", "Read a backup and compare it with its checksums.")
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	name := app.Flag("backup", "Name of the backup. Default: the newest backup of each cluster.").String()
	selector := clusterSelectorFlags(app)
	tempDir := tempDirFlag(app)
	return runCommand(ctx, app, args, stdout, stderr, "checking the backup", func(ctx context.Context) error {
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
		for _, b := range selected {
			if failure := repo.Verify(ctx, b, progress(stderr, "checked")); failure != nil {
				err = errors.Join(err, failure)
				continue
			}
			fmt.Fprintf(stdout, "backup %s is good: %s, cluster %s %s\n", b.Name(), backupSize(b), b.ClusterID, labels.FromMap(b.Labels))
		}
		return err
	})
}

func runBackupDelete(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion backup delete", "Delete one backup of any cluster, and the blocks that no other backup needs.")
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	name := app.Flag("backup", "Name of the backup.").Required().String()
	return runCommand(ctx, app, args, stdout, stderr, "deleting the backup", func(ctx context.Context) error {
		b, err := openSource(*from)
		if err != nil {
			return err
		}
		deleted, err := backup.NewRepository(b, "", commandLogger(stderr)).Delete(ctx, *name)
		if deleted != "" {
			fmt.Fprintf(stdout, "deleted backup %s\n", deleted)
		}
		return err
	})
}
