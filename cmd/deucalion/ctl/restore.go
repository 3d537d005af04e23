// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize/english"
	"github.com/mattn/go-isatty"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

func restoreCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion restore", "Fill a new cluster, or return lost or deleted samples to a running one, from a backup, and from the blocks that the old cluster or a Thanos sidecar uploaded to long-term storage. "+
		"The samples on all nodes are then compared with the source. The server must run with --web.enable-admin-api.")
	r := &backup.Restore{Logger: commandLogger(stderr)}
	var plan backup.Plan
	var result backup.Result
	r.Finished = func(x backup.Result) { result = x }
	r.Planned = func(p backup.Plan) {
		plan = p
		printRestorePlan(stdout, p)
		if p.Config != "" {
			fmt.Fprintf(stdout, "pushed configuration: %s\n", cli.Printable(p.Config))
		}
		if r.IgnoreLaterDeletes && p.LaterDeletes > 0 {
			fmt.Fprintf(stdout, "ignoring the deletes after the backup: %d\n", p.LaterDeletes)
		}
		if p.Backup != nil && len(p.Backup.RuleGroups) > 0 && !r.SkipRuleGroups {
			fmt.Fprintf(stdout, "restoring stored rule groups: %d; the target cluster will evaluate them and send their alerts\n", len(p.Backup.RuleGroups))
		}
	}
	from := app.Flag("from", "Location of the backups. "+locationHelp).Required().String()
	app.Flag("backup", "Name of the backup. Default: the newest backup of the source cluster.").StringVar(&r.Name)
	var until pastTime
	app.Flag("until", "Skip samples after this time: "+pastTimeFormats+".").SetValue(&until)
	openLongTerm := longTermFlag(app)
	app.Flag("ignore-later-deletes", "Also restore the samples that were deleted after the backup.").BoolVar(&r.IgnoreLaterDeletes)
	addWaiverFlags(app, &r.Waivers)
	app.Flag("skip-rule-groups", "Do not restore the rule groups of the rules API.").BoolVar(&r.SkipRuleGroups)
	app.Flag("only-rule-groups", "Restore only the rule groups of the rules API.").BoolVar(&r.OnlyRuleGroups)
	app.Flag("skip-config", "Do not restore the pushed configuration. By default, a cluster with --config.source=cluster that has none gets that of the backup.").BoolVar(&r.SkipConfig)
	receivers := &receiverPrompt{out: stdout}
	app.Flag("yes", "Also restore the Alertmanagers and remote_write endpoints of the pushed configuration, without asking. "+
		"Without a terminal, such a configuration needs this flag or --skip-config.").BoolVar(&receivers.yes)
	selector := clusterSelectorFlags(app)
	tempDir := tempDirFlag(app)
	node := addNodeFlags(app)
	return cli.Job{App: app, Node: node, Action: "restoring", Work: abandonIfHung(func(ctx context.Context) (err error) {
		r.Until = until.at
		if r.From, err = openRoot(ctx, openSource, *from); err != nil {
			return err
		}
		if r.LongTerm, err = openLongTerm(ctx); err != nil {
			return err
		}
		if r.TempDir, err = tempDir(); err != nil {
			return err
		}
		r.To, r.Labels, r.ClusterID = node.Endpoint, selector().Labels, selector().ClusterID
		if isatty.IsTerminal(os.Stdin.Fd()) {
			receivers.terminal = bufio.NewReader(os.Stdin)
		}
		r.ConfirmReceivers = func(names []string) (bool, error) { return receivers.confirm(ctx, names) }
		err = r.Run(ctx)
		receivers.warn(stderr)
		if result.RuleGroups+result.KeptRuleGroups > 0 {
			fmt.Fprintf(stdout, "rule groups: %d restored, %d kept in the target cluster's own version\n", result.RuleGroups, result.KeptRuleGroups)
		}
		if (err == nil || result.LacksOnlySecrets) && !r.OnlyRuleGroups {
			printRestoreResult(stdout, plan, result, r.Until)
		} else {
			printDeletedAndUncounted(stdout, result)
		}
		return explainDenied(explainLoginOnNode(askForAdmin(err), node.options.ConfigFile, nodeBackupLogin))
	})}
}

func printRestorePlan(w io.Writer, p backup.Plan) {
	if p.Backup != nil {
		fmt.Fprintf(w, "restoring %s: %s\n", p.Backup, countBlocks(p.BackupBlocks))
	}
	if p.BucketBlocks > 0 {
		fmt.Fprintf(w, "restoring long-term storage of %s: %s\n", p.Labels, countBlocks(p.BucketBlocks))
	}
	if p.Deletes > 0 {
		fmt.Fprintf(w, "applying the recorded deletes to long-term storage: %d\n", p.Deletes)
	}
	if p.Served > 0 {
		fmt.Fprintf(w, "blocks skipped: %d; the target cluster already serves them from its bucket, and has checked their sizes\n", p.Served)
	}
	if p.Expired > 0 {
		fmt.Fprintf(w, "warning: skipping %s older than the retention of the target cluster; to get the samples, %s\n", countBlocks(p.Expired), p.Remedy())
	}
}

// printRestoreResult prints the summary of a successful restore.
func printRestoreResult(w io.Writer, p backup.Plan, r backup.Result, until time.Time) {
	if r.Identical > 0 {
		fmt.Fprintf(w, "blocks compared and not imported: %d; the target cluster already serves every sample of them that it retains\n", r.Identical)
	}
	if r.SizeLimit && !p.Bucket && r.OverSize == 0 {
		fmt.Fprintln(w, "note: the target cluster will drop the oldest samples if they exceed --storage.tsdb.retention.size")
	}
	if b := p.Backup; b != nil {
		printPolicyExclusions(w, "left out of the backup by", b.RetentionPolicy)
		for _, h := range b.Holds {
			fmt.Fprintf(w, "note: %s before this backup; backup %s may have more samples\n", h.Reason, h.Backup)
		}
	}
	var except strings.Builder
	printExclusions(&except, r, until)
	for _, g := range r.Gaps {
		fmt.Fprintf(&except, "possibly missing: %s\n", g)
	}
	for _, err := range r.Unreadable {
		fmt.Fprintf(&except, "unreadable: %s\n", err)
	}
	for _, g := range r.Holes {
		fmt.Fprintf(w, "warning: found no %s\n", g)
	}
	served := "every sample of the source"
	if p.Backup == nil {
		fmt.Fprintln(w, "note: without a backup, there is no list of the blocks that the bucket should have")
		served = "the samples of the blocks that were found"
	}
	outcome := "Restore complete"
	if r.LacksOnlySecrets {
		outcome = "Restored the samples, but not the configuration"
	}
	switch gaps := len(r.Gaps) + len(r.Unreadable); {
	case gaps > 0:
		fmt.Fprintf(w, "%sRestore finished with %s.\n", &except, english.Plural(gaps, "accepted gap", ""))
	case except.Len() > 0 || p.Deletes > 0:
		fmt.Fprintf(w, "%s%s: the cluster serves %s, with the exceptions above.\n", &except, outcome, served)
	default:
		fmt.Fprintf(w, "%s: the cluster serves %s.\n", outcome, served)
	}
}

// printExclusions counts the samples that a restore has left out on purpose.
func printExclusions(w io.Writer, r backup.Result, until time.Time) {
	if !r.ExpiredBefore.IsZero() {
		fmt.Fprintf(w, "excluded by the retention: %s before %s\n", english.Plural(int(r.Expired), "sample", ""), timeutil.FormatMillis(r.ExpiredBefore.UnixMilli()))
	}
	if r.OverSize > 0 {
		fmt.Fprintf(w, "excluded by the size limit: the cluster is expected to drop about %s before %s\n",
			english.Plural(int(r.OverSize), "sample", ""), timeutil.FormatMillis(r.OverSizeBefore.UnixMilli()))
	}
	// During an undo window, the retention time also appears as a default rule.
	if r.ExpiredBefore.IsZero() || len(r.Policy) > 0 && !r.Policy[0].IsDefault() {
		printPolicyExclusions(w, "excluded by", r.Policy)
	}
	if r.ExpiredByPolicy > 0 {
		fmt.Fprintf(w, "  in total: %d samples of the downloaded blocks\n", r.ExpiredByPolicy)
	}
	if !until.IsZero() {
		fmt.Fprintf(w, "excluded by --until: %s after %s\n", english.Plural(int(r.AfterUntil), "sample", ""), timeutil.FormatMillis(until.UnixMilli()))
	}
	printDeletedAndUncounted(w, r)
}

func printDeletedAndUncounted(w io.Writer, r backup.Result) {
	if r.Deleted > 0 {
		fmt.Fprintf(w, "excluded by deletes after the backup: %d samples; to get them back, restore again with --ignore-later-deletes\n", r.Deleted)
	}
	for _, g := range r.Uncounted {
		fmt.Fprintf(w, "excluded, but not counted: %s\n", g)
	}
}

// printPolicyExclusions prints the cutoffs of p, under a heading that starts with verb.
func printPolicyExclusions(w io.Writer, verb string, p expiry.Policy) {
	if p.HighestCutoff() == expiry.NoCutoff {
		return
	}
	if p[0].IsDefault() { // There is no policy, but a shortened retention time hides samples.
		fmt.Fprintf(w, "%s the retention time, for all series: samples before %s\n", verb, timeutil.FormatMillis(p[0].Cutoff))
		return
	}
	fmt.Fprintln(w, verb, "the retention policy, whose first matching rule applies:")
	for _, rule := range p {
		excluded := "nothing"
		if rule.Cutoff != expiry.NoCutoff {
			excluded = "samples before " + timeutil.FormatMillis(rule.Cutoff)
		}
		fmt.Fprintf(w, "  %s: %s\n", cmp.Or(rule.Selector(), "all other series"), excluded)
	}
}
