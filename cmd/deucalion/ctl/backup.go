// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

func backupCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion backup", "Back up all samples of a cluster, its rule groups, and its pushed configuration without the secrets. Blocks of earlier and interrupted backups are reused, and verified in turn. "+
		"The server must run with --web.enable-admin-api. See also \"deucalion backup list\", \"deucalion backup verify\" and \"deucalion backup delete\".")
	var o backupOptions
	app.Flag("to", "Destination. "+locationHelp).Required().StringVar(&o.to)
	var keepSet bool
	app.Flag("keep", "Number of backups of this cluster to keep. Older ones are removed after a successful backup, "+
		"but the last one before a loss of samples stays for the time in --storage.retention.undo-window. 0 keeps all.").Default("0").IsSetByUser(&keepSet).IntVar(&o.keep)
	app.Flag("if-due", "Back up only if the current --backup.interval of the cluster has no scheduled backup yet, and no other machine is taking one. Otherwise exit with 0. "+
		"For timers that run on several machines. Needs --keep, and a directory in --to must exist.").BoolVar(&o.ifDue)
	app.Flag("self-contained", "Also copy long-term storage, incrementally, so that a restore does not need the cluster's bucket. "+
		"On by default, unless --to is that bucket. --no-self-contained turns it off.").SetValue(cli.OptionalBool(&o.selfContained))
	tempDir := tempDirFlag(app)
	node := addNodeFlags(app)
	return cli.Job{App: app, Node: node, Action: "making a backup", Work: abandonIfHung(func(ctx context.Context) error {
		if o.keep < 0 {
			return errors.New("--keep must not be negative; 0 keeps all backups")
		}
		if o.ifDue && !keepSet {
			return errors.New("--if-due needs --keep, so that backups do not pile up unnoticed; --keep=0 keeps all")
		}
		open := openDestination
		if o.ifDue {
			open = openScheduledDestination
		}
		b, err := openRoot(ctx, open, o.to)
		if err != nil {
			return err
		}
		temp, err := tempDir()
		if err != nil {
			return err
		}
		return explainDenied(o.run(ctx, backup.NewRepository(b, temp, commandLogger(stderr)), node.Endpoint, stdout, stderr))
	})}
}

// hangLimit is longer than the time after which package backup ends a stalled command by itself.
const hangLimit = 2 * time.Hour

// abandonIfHung returns a job's work that ends even if it is stuck in a system call, as on a share
// whose server is gone. It would otherwise keep its turn, and no machine would take a backup again.
func abandonIfHung(work func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := progress.Watch(ctx, hangLimit)
		defer cancel()
		result := make(chan error, 1)
		go func() { result <- work(ctx) }()
		select {
		case err := <-result:
			return err
		case <-ctx.Done():
		}
		if stall, ok := errors.AsType[*progress.StallError](ctx.Err()); ok {
			return fmt.Errorf("%w; check that the backup directory and --temp-dir respond", stall)
		}
		return <-result
	}
}

// backupOptions holds the flags of "deucalion backup".
type backupOptions struct {
	to            string
	keep          int
	ifDue         bool
	selfContained *bool // Nil if the destination decides.
}

// run takes a backup if one is due, removes the old ones, and reports both to the cluster.
func (o backupOptions) run(ctx context.Context, repo *backup.Repository, node client.Endpoint, stdout, stderr io.Writer) error {
	reporter := newBackupReporter(node, commandLogger(stderr))
	if o.ifDue {
		turn, err := reporter.begin(ctx)
		if err != nil {
			return err
		}
		if !turn.Granted {
			fmt.Fprintf(stdout, "no backup is due: %s\n", turn.Reason)
			return nil
		}
		o.selfContained = cmp.Or(o.selfContained, turn.SelfContained)
		warnIfScattered(ctx, repo, turn.Previous, commandLogger(stderr))
	}
	made, takeErr := o.take(ctx, repo, reporter)
	if made == nil {
		return errors.Join(takeErr, reporter.end(ctx, nil, false))
	}
	size := backupSize(made)
	if lacksLongTerm(made) {
		size += ", without long-term storage"
	}
	fmt.Fprintf(stdout, "backup %s of cluster %s at log index %d: %s\n", made.Name(), made.ClusterID, made.Index, size)
	printBackupExclusions(stderr, made)
	pruned, err := pruneBackups(ctx, repo, made, o.keep, stderr)
	if takeErr != nil { // A backup with gaps is no success for the cluster's metrics and schedule.
		return errors.Join(takeErr, err, reporter.end(ctx, nil, false))
	}
	return errors.Join(reporter.end(ctx, made, !pruned), err)
}

func (o backupOptions) take(ctx context.Context, repo *backup.Repository, reporter *backupReporter) (*backup.Backup, error) {
	if o.selfContained == nil {
		needsCopy, err := repo.NeedsCopy(ctx, reporter.node)
		if err != nil {
			return nil, err
		}
		o.selfContained = &needsCopy
	}
	if !*o.selfContained {
		return repo.Take(ctx, reporter.node)
	}
	return repo.TakeSelfContained(ctx, reporter.node, func(preliminary *backup.Backup) { reporter.progress(ctx, preliminary) })
}

// pruneBackups removes the old backups. complete is false after an error, and while an unreadable
// manifest keeps all blocks from being removed, for which Prune only logs a warning.
func pruneBackups(ctx context.Context, repo *backup.Repository, made *backup.Backup, keep int, stderr io.Writer) (complete bool, _ error) {
	if keep == 0 {
		return true, nil
	}
	removed, err := repo.Prune(ctx, made, keep)
	for _, name := range removed {
		commandLogger(stderr).Info("Removed an old backup", "name", name)
	}
	if err != nil {
		return false, fmt.Errorf("the backup is stored, but removing old backups failed: %w", err)
	}
	l, err := repo.List(ctx)
	return err == nil && len(l.Unreadable) == 0, nil
}

// lacksLongTerm reports whether the cluster had a bucket that b does not copy.
func lacksLongTerm(b *backup.Backup) bool {
	return b.Retention.Bucket && !b.SelfContained
}

func printBackupExclusions(w io.Writer, b *backup.Backup) {
	printPolicyExclusions(w, "excluded by", b.RetentionPolicy)
	if b.Retention.UndoUntil != 0 {
		fmt.Fprintf(w, "warning: the backup lacks any samples that a recent change of the retention hides; the change can be undone until %s\n",
			timeutil.FormatMillis(b.Retention.UndoUntil))
	}
}

func backupSize(b *backup.Backup) string {
	size := fmt.Sprintf("%s, %s", countBlocks(len(b.Blocks)), humanize.IBytes(uint64(b.Bytes())))
	if len(b.RuleGroups) > 0 {
		size += ", " + english.Plural(len(b.RuleGroups), "rule group", "")
	}
	if b.Config != nil {
		size += fmt.Sprintf(", configuration version %d", b.Config.Number)
	}
	if b.SelfContained {
		size += ", self-contained"
	}
	if len(b.Gaps) > 0 {
		size += ", incomplete"
	}
	return size
}

// clusterSelectorFlags adds the flags that select one of several clusters in a backup location.
func clusterSelectorFlags(app *kingpin.Application) func() backup.Selector {
	external := app.Flag("external-label", "Select the cluster with exactly these external labels, as name=value. Repeat for each label.").StringMap()
	id := app.Flag("cluster-id", "Select the cluster with this ID, as shown by \"deucalion backup list\".").String()
	return func() backup.Selector { return backup.Selector{ClusterID: *id, Labels: labels.FromMap(*external)} }
}

func backupListCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion backup list", "List backups, oldest first.")
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	selector := clusterSelectorFlags(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Action: "listing backups", Work: func(ctx context.Context) error {
		b, err := openRoot(ctx, openSource, *from)
		if err != nil {
			return err
		}
		l, err := backup.NewRepository(b, "", commandLogger(stderr)).List(ctx)
		if err != nil {
			return explainDenied(err)
		}
		matching := slices.DeleteFunc(slices.Clone(l.Backups), func(b *backup.Backup) bool { return !selector().Matches(b) })
		unreadable := slices.Sorted(maps.Keys(l.Unreadable))
		for _, name := range unreadable {
			fmt.Fprintf(stderr, "warning: %s\n", l.Unreadable[name])
		}
		switch {
		case len(l.Backups) == 0 && len(unreadable) == 0:
			fmt.Fprintln(stderr, "This location has no backups yet. Unfinished ones are not listed, and --from takes the value that --to had.")
		case len(l.Backups) > 0 && len(matching) == 0:
			fmt.Fprintf(stderr, "None of the %d backups at this location matches, and unfinished ones are not listed. --from takes the value that --to had, and --external-label takes name=value without quotes.\n", len(l.Backups))
		}
		if asJSON() {
			return cli.PrintJSON(stdout, backupsJSON(matching, l.Unreadable))
		}
		w := cli.NewTable(stdout, "NAME", "CLUSTER", "LABELS", "FROM", "TO", "BLOCKS", "SIZE")
		for _, b := range matching {
			start, end, ok := backupRange(b)
			if !ok {
				start, end = "-", "-"
			}
			size := humanize.IBytes(uint64(b.Bytes()))
			if b.SelfContained {
				size += " (self-contained)"
			}
			if lacksLongTerm(b) {
				size += " (without long-term storage)"
			}
			if b.Preliminary {
				size += " (preliminary)"
			}
			if len(b.Gaps) > 0 {
				size += " (incomplete)"
			}
			w.Row(b.Name(), b.ClusterID, labels.FromMap(b.Labels), start, end, len(b.Blocks), size)
		}
		for _, name := range unreadable {
			w.Row(name, "unreadable", "-", "-", "-", "-", "-")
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
	return timeutil.FormatMillis(b.Blocks[0].MinTime), timeutil.FormatMillis(min(b.Blocks[n-1].MaxTime, b.Time.UnixMilli())), true
}

func backupVerifyCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion backup verify", "Read a backup and the blocks of long-term storage that it refers to, and compare them with their checksums.")
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	name := app.Flag("backup", "Name of the backup. Default: the newest backup of each cluster.").String()
	openLongTerm := longTermFlag(app)
	acceptGaps := app.Flag("accept-gaps", "Exit with 0 even if the backup is incomplete, blocks of long-term storage are missing or corrupt, or their bucket is not found.").Bool()
	selector := clusterSelectorFlags(app)
	tempDir := tempDirFlag(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Action: "checking the backup", Work: abandonIfHung(func(ctx context.Context) error {
		b, err := openRoot(ctx, openSource, *from)
		if err != nil {
			return err
		}
		temp, err := tempDir()
		if err != nil {
			return err
		}
		longTerm, err := openLongTerm(ctx)
		if err != nil {
			return err
		}
		repo, s := backup.NewRepository(b, temp, commandLogger(stderr)), selector()
		s.Name = *name
		selected, err := repo.Select(ctx, s)
		var rows []backupJSON
		for _, b := range selected {
			failure := repo.Verify(ctx, b, nil)
			references, unread := repo.VerifyReferences(ctx, b, longTerm)
			failure = errors.Join(failure, unread)
			incomplete := incompleteBackup(b, slices.Concat(b.RecordedGaps(), references.Gaps))
			rows = append(rows, newBackupJSON(b, errors.Join(failure, incomplete)))
			if !*acceptGaps {
				failure = errors.Join(failure, incomplete)
			}
			err = errors.Join(err, failure)
			for _, g := range references.Expired {
				fmt.Fprintf(stderr, "expired since backup %s: %s\n", b.Name(), g)
			}
			switch {
			case failure != nil || asJSON():
			case incomplete != nil:
				fmt.Fprintln(stdout, incomplete)
			default:
				printGoodBackup(stdout, b, references.Intact)
			}
		}
		if asJSON() && len(rows) > 0 {
			return errors.Join(err, cli.PrintJSON(stdout, rows))
		}
		return explainDenied(err)
	})}
}

// incompleteBackup returns an error that lists the gaps, or nil if there are none.
func incompleteBackup(b *backup.Backup, gaps []backup.Gap) error {
	if len(gaps) == 0 {
		return nil
	}
	errs := []error{fmt.Errorf("%s has gaps, which only --accept-gaps tolerates", b)}
	for _, g := range gaps {
		errs = append(errs, fmt.Errorf("possibly missing: %s", g))
	}
	return errors.Join(errs...)
}

func printGoodBackup(w io.Writer, b *backup.Backup, longTermBlocks int) {
	size := backupSize(b)
	if longTermBlocks > 0 {
		size += fmt.Sprintf(", %s in long-term storage", countBlocks(longTermBlocks))
	}
	fmt.Fprintf(w, "backup %s is good: %s, cluster %s %s\n", b.Name(), size, b.ClusterID, labels.FromMap(b.Labels))
}

func backupDeleteCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion backup delete", "Delete one backup of any cluster, and the blocks that no other backup needs.")
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	name := app.Flag("backup", "Name of the backup.").Required().String()
	return cli.Job{App: app, Action: "deleting the backup", Work: func(ctx context.Context) error {
		b, err := openRoot(ctx, openSource, *from)
		if err != nil {
			return err
		}
		deleted, err := backup.NewRepository(b, "", commandLogger(stderr)).Delete(ctx, *name)
		if deleted != "" {
			fmt.Fprintf(stdout, "deleted backup %s\n", deleted)
		}
		return explainDenied(err)
	}}
}
