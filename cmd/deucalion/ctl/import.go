// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

func importCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion import", "Import a file of samples, TSDB blocks, or the data directory of a stopped Prometheus into a cluster. "+
		"Existing samples are not overwritten, and the command fails if their values differ. The server must run with --web.enable-admin-api.")
	node := addNodeFlags(app)
	dedup := app.Flag("dedup", "Whether the blocks are from a second HA replica, and only fill the gaps in the existing samples: auto (if the data proves it), always or never.").
		Default(string(imports.DedupAuto)).Enum(string(imports.DedupAuto), string(imports.DedupAlways), string(imports.DedupNever))
	var waivers imports.Waivers
	addWaiverFlags(app, &waivers)
	milliseconds := app.Flag("milliseconds", "Take the timestamps of a text or JSON file for milliseconds even if they look like seconds, as those of early 1970 do.").Bool()
	path := app.Arg("path", "A file of samples, - for the standard input, a block, a directory of blocks, "+
		"or the data directory of a stopped Prometheus, including its write-ahead log.").Required().String()
	isDir := false
	app.Action(func(*kingpin.ParseContext) error {
		if *path == cli.Stdin {
			return nil
		}
		info, err := os.Stat(*path)
		if errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("path '%s' does not exist", *path)
		}
		isDir = err == nil && info.IsDir()
		return err
	})
	return cli.Job{App: app, Node: node, Action: "importing", ReadsStdin: true, Work: func(ctx context.Context) error {
		set := importSet{milliseconds: *milliseconds, waivers: waivers, isFile: !isDir}
		defer set.removeTempDir()
		collect := set.convertFile
		if isDir {
			collect = set.collect
		}
		if err := collect(ctx, *path, stderr); err != nil {
			return err
		}
		limits, err := set.checkLimits(ctx, node.Endpoint, stderr)
		if err != nil {
			return fmt.Errorf("nothing was imported: %w", err)
		}
		report, err := set.send(ctx, node.Endpoint, imports.Dedup(*dedup), stderr)
		if err != nil {
			return err
		}
		printImportReport(stdout, report)
		err = cmp.Or(report.CheckSizeLimit(), checkEviction(report, limits.Cutoff))
		if err != nil && waivers.AcceptSizeLimit {
			cli.PrintWarnings(stderr, []string{err.Error()})
			err = nil
		}
		if len(set.unreadable) > 0 {
			err = errors.Join(err, fmt.Errorf("the import is incomplete, so keep the old files; repair the following and import again: %w", errors.Join(set.unreadable...)))
		}
		return err
	}}
}

// checkEviction fails if the size limit has raised the cutoff during an import. The node has checked
// for room, but the cluster keeps growing, and a node of the previous release does not check.
func checkEviction(report *imports.Report, cutoffBefore int64) error {
	if report.ExpectedCutoff == 0 || report.ExpectedCutoff <= cutoffBefore {
		return nil
	}
	return fmt.Errorf("the import is stored, but %w the cluster's earlier samples before %s; raise --storage.tsdb.retention.size",
		imports.ErrSizeLimit, timeutil.FormatMillis(report.ExpectedCutoff))
}

func printImportReport(w io.Writer, report *imports.Report) {
	fmt.Fprintf(w, "imported at log index %d: %d samples, of which %d were already stored on the nodes\n", report.Index, report.Samples, report.Duplicates)
	oldest, end := int64(math.MaxInt64), int64(math.MinInt64)
	for _, b := range report.Blocks {
		oldest, end = min(oldest, b.MinTime), max(end, b.MaxTime)
	}
	fmt.Fprintf(w, "time range: %s to %s, in %s\n", timeutil.FormatMillis(oldest), timeutil.FormatMillis(end), countBlocks(len(report.Blocks)))
	if report.Conflicts > 0 {
		fmt.Fprintf(w, "kept the earlier values of %d samples that conflict with them\n", report.Conflicts)
	}
	if report.Deduplicated > 0 {
		fmt.Fprintf(w, "left out %d of those samples as copies from a second HA replica\n", report.Deduplicated)
	}
	if report.Expired > 0 {
		fmt.Fprintf(w, "skipped %d samples that are older than the retention\n", report.Expired)
	}
}

// importSet holds the blocks that the import command sends.
type importSet struct {
	dirs       []string          // oldest first
	isFile     bool              // whether the blocks are made of a file of samples
	unreadable []error           // data that exists but cannot be read
	tempDir    *fileutil.WorkDir // temporary directory, if any
	waivers    imports.Waivers
	// defects refuses the defective samples of the file. checkLimits returns it, together with the
	// other losses that need a waiver.
	defects      error
	milliseconds bool // see samplefile.Options
}

func (s *importSet) removeTempDir() {
	if s.tempDir != nil {
		_ = s.tempDir.Remove() // The next import tries again.
	}
}

// collect finds the blocks in dir, which may be a block itself, and turns a write-ahead log into
// blocks. The caller removes s.tempDir, also after an error.
func (s *importSet) collect(ctx context.Context, dir string, stderr io.Writer) (err error) {
	if _, err := os.Stat(filepath.Join(dir, "meta.json")); err == nil {
		s.dirs = []string{dir}
		return nil
	}
	found := migrate.Scan(dir)
	s.dirs, s.unreadable = found.Blocks, found.Unreadable
	if found.HasHead() {
		fmt.Fprintln(stderr, "reading the write-ahead log")
		_ = errors.Join(fileutil.SweepWorkDirs(""), fileutil.SweepWorkDirs(dir)) // Leftovers only waste space.
		s.tempDir, err = fileutil.NewWorkDir("")
		if err != nil {
			var fallbackErr error // A container may lack /tmp.
			s.tempDir, fallbackErr = fileutil.NewWorkDir(dir)
			if fallbackErr != nil {
				return fmt.Errorf("reading the write-ahead log needs a temporary directory; set TMPDIR to a writable one: %w", err)
			}
		}
		head, err := migrate.ReplayHead(ctx, dir, filepath.Join(s.tempDir.Path, "head"))
		if err != nil {
			return err
		}
		s.dirs = append(s.dirs, head.Blocks...)
		if head.Corruption != nil {
			s.unreadable = append(s.unreadable, head.Corruption)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "raft", "node-id")); err == nil && len(s.dirs) == 0 {
		return fmt.Errorf("%s is the data directory of a node; to copy its samples, run deucalion recover on it, start a separate node from it, "+
			"and import a snapshot of that node (see docs/how-to/nodes.md#a-volume-was-not-mounted)", dir)
	}
	if len(s.dirs) == 0 {
		return errors.Join(append([]error{fmt.Errorf("no blocks in %s", dir)}, s.unreadable...)...)
	}
	return nil
}
