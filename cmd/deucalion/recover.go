// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize/english"

	"github.com/deucaliondb/deucalion/cluster/recovery"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
)

// recoverOptions holds the flags and arguments of "deucalion recover".
type recoverOptions struct {
	dirs        []string // the directory to recover, followed by those to compare it with
	expectIndex uint64
	yes, force  bool
	// clone is the value of --clone, and cloneSet records whether the flag was given.
	clone, cloneSet bool
}

func recoverCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion recover", "Force a new single-node cluster from the data directory of a stopped node, after a permanent loss of quorum or corruption that no other node can repair. "+
		"The command shows what each directory holds and has lost, and asks before it changes anything. Pass all surviving directories, with the one to recover first; the command fails if another has more data. "+
		"Afterwards, start the recovered node as usual. Move the data directories of the other nodes aside, and start them so that they join it.")
	var r recoverOptions
	app.Flag("yes", "Do not ask for confirmation.").BoolVar(&r.yes)
	app.Flag("clone", "The directory is a copy of a cluster that still exists. The new cluster leaves the original's blocks in long-term storage and its backups alone, instead of taking them over. "+
		"This is the default if the node has refused to start as a clone, and --no-clone overrides that.").IsSetByUser(&r.cloneSet).BoolVar(&r.clone)
	app.Flag("force", "Recover this node even if another has a newer log or has lost less. The data that only the other has is lost.").BoolVar(&r.force)
	app.Flag("expect-index", "Fail if the node's last log index is lower than this. Use the highest index that you have seen on any node. 0 disables the check.").Uint64Var(&r.expectIndex)
	app.Arg("dir", "Data directory (--storage.tsdb.path) of the node to recover, followed by those of the other surviving nodes.").Required().ExistingDirsVar(&r.dirs)
	return cli.Job{App: app, Action: "recovering the node", Work: func(ctx context.Context) error {
		return r.run(ctx, os.Stdin, stdout, stderr)
	}}
}

func (r *recoverOptions) run(ctx context.Context, in io.Reader, stdout, stderr io.Writer) error {
	logger := slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	best, bestDir := (*recovery.DataDir)(nil), ""
	for _, dir := range r.dirs[1:] {
		other, release, err := inspectDir(ctx, dir, stdout, logger)
		if err != nil {
			return err
		}
		release()
		if best == nil || other.Newer(best) {
			best, bestDir = other, dir
		}
	}
	remains, release, err := inspectDir(ctx, r.dirs[0], stdout, logger)
	if err != nil {
		return err
	}
	defer release()
	otherIsBetter := best != nil && best.Newer(remains)
	lacksExpectedIndex := remains.Index < r.expectIndex
	switch {
	case r.force:
	case otherIsBetter:
		return preferOther(remains, best, bestDir)
	case lacksExpectedIndex:
		return fmt.Errorf("node %s has only index %d, but %d is expected; recover the node that has that index", remains.NodeID, remains.Index, r.expectIndex)
	}
	otherHasNewerLog := best != nil && compareLogs(best, remains) > 0
	if otherHasNewerLog {
		fmt.Fprintf(stdout, "Node %s has a newer log. Its writes and deletes after index %d are not recovered.\n", best.NodeID, remains.Index)
	}
	if !r.cloneSet && remains.IsClone() {
		r.clone = true
		fmt.Fprintln(stdout, "This node has refused to start as a clone, so --clone applies. If the original cluster is gone, pass --no-clone.")
	}
	if err := r.confirm(remains, in, stdout); err != nil {
		return err
	}
	recoverNode := remains.Recover
	if r.clone {
		recoverNode = remains.RecoverClone
	}
	oldStateDir, err := recoverNode(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(stdout, "Node %s is now a single-node cluster with the new ID %s. Start it as usual. Move the data directories of the other nodes aside, and start them so that they join it.\n"+
		"The old Raft state is in %s. Keep it and those directories until you have verified the data and taken a backup.\n", remains.NodeID, remains.ClusterID, oldStateDir)
	return nil
}

func compareLogs(a, b *recovery.DataDir) int {
	return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index))
}

// preferOther returns the error for a chosen node that ranks below another. If each has data that
// the other lacks, it leaves the choice to the operator.
func preferOther(chosen, other *recovery.DataDir, otherDir string) error {
	order := compareLogs(other, chosen)
	advantage := "a smaller possible loss"
	if order > 0 {
		advantage = "a newer log"
	}
	const choose = "compare the summaries above, and either add --force or recover the other node"
	advice := "recover that one"
	switch {
	case order < 0:
		advice = "but it lacks the latest writes and deletes, so " + choose
	case order > 0 && len(other.Problems) > 0:
		advice = "but it has lost data, so " + choose
	}
	return fmt.Errorf("node %s (index %d, term %d) has %s than node %s (index %d, term %d); %s: deucalion recover %s",
		other.NodeID, other.Index, other.Term, advantage, chosen.NodeID, chosen.Index, chosen.Term, advice, otherDir)
}

// inspectDir replays the Raft log in dir and prints a summary of the node. The caller must call
// release.
func inspectDir(ctx context.Context, dir string, stdout io.Writer, logger *slog.Logger) (_ *recovery.DataDir, release func(), err error) {
	remains, release, err := openDataDir(dir, logger)
	if err != nil {
		return nil, nil, err
	}
	fmt.Fprintf(stdout, "Reading %s...\n", dir)
	if err := remains.Replay(ctx); err != nil {
		release()
		return nil, nil, fmt.Errorf("read %s: %w", dir, err)
	}
	printNodeSummary(stdout, dir, remains)
	return remains, release, nil
}

// openDataDir locks and opens the data directory of a node. It fails if the node is running. The
// returned function closes and unlocks the directory.
func openDataDir(dir string, logger *slog.Logger) (*recovery.DataDir, func(), error) {
	if _, err := os.Stat(filepath.Join(dir, "raft")); err != nil {
		return nil, nil, fmt.Errorf("%s is not the data directory of a node: %w", dir, err)
	}
	if err := checkOwner(dir); err != nil {
		return nil, nil, err
	}
	lock, err := fileutil.LockDir(dir)
	if err != nil {
		return nil, nil, fmt.Errorf("stop the node first: %w", err)
	}
	remains, err := recovery.Open(dir, logger)
	if err != nil {
		return nil, nil, errors.Join(err, lock.Release())
	}
	return remains, func() {
		if err := errors.Join(remains.Close(), lock.Release()); err != nil {
			logger.Warn("Failed to close the data directory", "dir", dir, "err", err)
		}
	}, nil
}

// checkOwner returns an error unless the current user owns the data directory. The node could not
// write to files that another user creates there.
func checkOwner(dir string) error {
	info, err := os.Stat(filepath.Join(dir, "raft", "node-id"))
	if err != nil {
		return err
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok || int(stat.Uid) == os.Geteuid() {
		return nil
	}
	name := "#" + strconv.Itoa(int(stat.Uid))
	if u, err := user.LookupId(name[1:]); err == nil {
		name = u.Username
	}
	return fmt.Errorf("%s belongs to user %s; run the command as that user: sudo -u '%s' deucalion recover %s", dir, name, name, dir)
}

func printNodeSummary(w io.Writer, dir string, remains *recovery.DataDir) {
	newest := "none"
	if remains.Newest != storage.NoTime {
		newest = timeutil.FormatMillis(remains.Newest)
	}
	written := "at an unknown time"
	if !remains.Written.IsZero() {
		written = remains.Written.UTC().Format(time.RFC3339)
	}
	fmt.Fprintf(w, "\nNode %s of cluster %s, in %s\n", remains.NodeID, remains.ClusterID, dir)
	fmt.Fprintf(w, "  last index     %d of term %d, written %s\n", remains.Index, remains.Term, written)
	fmt.Fprintf(w, "  newest sample  %s\n", newest)
	fmt.Fprintf(w, "  voters         %s\n", cmp.Or(strings.Join(remains.Voters, ", "), "unknown"))
	for _, c := range remains.Corrupt {
		fmt.Fprintf(w, "  corrupt        %s\n", c)
	}
	if len(remains.Corrupt) > 0 && len(remains.Problems) == 0 {
		fmt.Fprintln(w, "  lost           nothing")
	}
	for _, p := range remains.Problems {
		fmt.Fprintf(w, "  lost           %s\n", p)
	}
	fmt.Fprintln(w)
}

// confirm prints the consequences of the recovery and, unless --yes is set, asks for confirmation.
func (r *recoverOptions) confirm(remains *recovery.DataDir, in io.Reader, w io.Writer) error {
	others := cmp.Or(strings.Join(remains.Others(), ", "), "other nodes")
	fmt.Fprintf(w, "This permanently turns node %s into a single-node cluster. Data that only %s had is lost. The last log entries are kept, even if they were never acknowledged to a client.\n"+
		"If a quorum of the nodes is intact, start them instead, and nothing is lost. After the recovery, the other nodes cannot rejoin with their old data.\n", remains.NodeID, others)
	fmt.Fprintln(w, describeTakeover(ownedBlocks(remains), r.clone))
	if r.yes {
		return nil
	}
	fmt.Fprint(w, `Type "yes" to continue: `)
	answer, _ := bufio.NewReader(in).ReadString('\n') // EOF counts as "no".
	if strings.TrimSpace(answer) != "yes" {
		fmt.Fprintln(w)
		return errors.New("not confirmed, so nothing was changed; scripts can use --yes")
	}
	return nil
}

// ownedBlocks returns the number of blocks in long-term storage that the cluster may delete.
func ownedBlocks(remains *recovery.DataDir) (n int) {
	c, _ := bucket.CatalogOf(remains.State()) // The node changes no block while its catalog is unreadable.
	for _, b := range c.Blocks {
		if b.Owner != bucket.Foreign {
			n++
		}
	}
	return n
}

// describeTakeover says what the recovery means for the bucket and the backups of the old cluster.
func describeTakeover(blocks int, clone bool) string {
	const otherwise = " If this is a copy and the original cluster still exists, pass --clone instead."
	switch {
	case clone:
		return "As a clone, the new cluster does not change the original's blocks in long-term storage or prune its backups. " +
			"Give it other external labels, Alertmanagers and remote_write endpoints before you start it."
	case blocks > 0:
		return fmt.Sprintf("The new cluster TAKES OVER THE BUCKET with %s, and the backups: its deletes, retention and pruning will remove data from them.", english.Plural(blocks, "block", "")) + otherwise
	}
	return "The new cluster takes over the backups and any bucket of the old one." + otherwise
}
