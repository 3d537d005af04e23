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

	"github.com/deucaliondb/deucalion/cluster/survivor"
	"github.com/deucaliondb/deucalion/internal/node"
	"github.com/deucaliondb/deucalion/storage"
)

// recovery are the flags and arguments of deucalion recover.
type recovery struct {
	dirs        []string // the first is to be recovered
	expectIndex uint64
	yes, force  bool
}

func runRecover(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion recover", "Make a cluster of one from the data directory of a stopped node, when the majority of a cluster is lost for good. "+
		"It shows what the directories hold and asks before it changes anything. Give all that are left, the one to recover first: it is refused if another has more. "+
		"Then start that node as before, and the others with empty data directories: they join it.")
	var r recovery
	app.Flag("yes", "Do not ask.").BoolVar(&r.yes)
	app.Flag("force", "Recover this node although another has more, and lose that.").BoolVar(&r.force)
	app.Flag("expect-index", "Refuse a node whose last index is lower: the highest that you have seen on any node.").Uint64Var(&r.expectIndex)
	app.Arg("dir", "Data directory (--storage.tsdb.path) of the node, and then those of others.").Required().ExistingDirsVar(&r.dirs)
	return runCommand(ctx, app, args, stdout, stderr, "recovering the node", func(ctx context.Context) error {
		return r.run(ctx, os.Stdin, stdout, stderr)
	})
}

func (r *recovery) run(ctx context.Context, in io.Reader, stdout, stderr io.Writer) error {
	logger := slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	best, bestDir := (*survivor.Remains)(nil), ""
	for _, dir := range r.dirs[1:] {
		other, release, err := show(ctx, dir, stdout, logger)
		if err != nil {
			return err
		}
		release()
		if best == nil || other.Newer(best) {
			best, bestDir = other, dir
		}
	}
	remains, release, err := show(ctx, r.dirs[0], stdout, logger)
	if err != nil {
		return err
	}
	defer release()
	switch {
	case r.force:
	case best != nil && best.Newer(remains):
		return fmt.Errorf("node %s has more, index %d of term %d, than node %s, index %d of term %d; recover that one: deucalion recover %s",
			best.NodeID, best.Index, best.Term, remains.NodeID, remains.Index, remains.Term, bestDir)
	case remains.Index < r.expectIndex:
		return fmt.Errorf("node %s has only index %d, and %d is expected; recover the node that has it", remains.NodeID, remains.Index, r.expectIndex)
	}
	if err := r.confirm(remains, in, stdout); err != nil {
		return err
	}
	aside, err := remains.Recover(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(stdout, "Node %s is now a cluster of its own, with the new id %s. Start it as before. Start the other nodes with empty data directories: they join it.\n"+
		"The old Raft state is in %s. Delete it when you are sure that you do not need it.\n", remains.NodeID, remains.ClusterID, aside)
	return nil
}

// show reads all that a directory has, and tells of it. The caller calls release.
func show(ctx context.Context, dir string, stdout io.Writer, logger *slog.Logger) (_ *survivor.Remains, release func(), err error) {
	remains, release, err := openRemains(dir, logger)
	if err != nil {
		return nil, nil, err
	}
	fmt.Fprintf(stdout, "Reading %s...\n", dir)
	if err := remains.Replay(ctx); err != nil {
		release()
		return nil, nil, fmt.Errorf("read %s: %w", dir, err)
	}
	showRemains(stdout, dir, remains)
	return remains, release, nil
}

// openRemains takes the directory from a node that might run.
func openRemains(dir string, logger *slog.Logger) (*survivor.Remains, func(), error) {
	if _, err := os.Stat(filepath.Join(dir, "raft")); err != nil {
		return nil, nil, fmt.Errorf("%s is no data directory of a node: %w", dir, err)
	}
	if err := checkOwner(dir); err != nil {
		return nil, nil, err
	}
	lock, err := node.LockDir(dir)
	if err != nil {
		return nil, nil, fmt.Errorf("stop the node first: %w", err)
	}
	remains, err := survivor.Open(dir, logger)
	if err != nil {
		return nil, nil, errors.Join(err, lock.Release())
	}
	return remains, func() {
		if err := errors.Join(remains.Close(), lock.Release()); err != nil {
			logger.Warn("Closing the data directory", "dir", dir, "err", err)
		}
	}, nil
}

// checkOwner refuses a user who is not the node's: it could not write to the files that a command leaves.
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
	return fmt.Errorf("%s belongs to user %s, who runs the node: run the command as that user, as in: sudo -u '%s' deucalion recover", dir, name, name)
}

func showRemains(w io.Writer, dir string, remains *survivor.Remains) {
	newest := "none"
	if remains.Newest != storage.NoTime {
		newest = readable(remains.Newest)
	}
	fmt.Fprintf(w, "\nNode %s of cluster %s, in %s\n", remains.NodeID, remains.ClusterID, dir)
	fmt.Fprintf(w, "  last index     %d of term %d, written %s\n", remains.Index, remains.Term, remains.Written.UTC().Format(time.RFC3339))
	fmt.Fprintf(w, "  newest sample  %s\n", newest)
	fmt.Fprintf(w, "  voters         %s\n", strings.Join(remains.Voters, ", "))
	for _, p := range remains.Problems {
		fmt.Fprintf(w, "  lost           %s\n", p)
	}
	fmt.Fprintln(w)
}

// confirm asks whether to go on.
func (r *recovery) confirm(remains *survivor.Remains, in io.Reader, w io.Writer) error {
	others := cmp.Or(strings.Join(remains.Others(), ", "), "other nodes")
	fmt.Fprintf(w, "This makes node %s a cluster of one, for good. What only %s had is lost. The last entries of the log may never have been acknowledged to a writer; they are kept.\n"+
		"Do it only if a majority cannot come back: else start those nodes, and nothing is lost. Their old data cannot join again.\n", remains.NodeID, others)
	if r.yes {
		return nil
	}
	fmt.Fprint(w, `Type "yes" to go on: `)
	answer, _ := bufio.NewReader(in).ReadString('\n') // its end counts as no
	if strings.TrimSpace(answer) != "yes" {
		fmt.Fprintln(w)
		return errors.New("not confirmed, nothing was changed (--yes answers the question)")
	}
	return nil
}
