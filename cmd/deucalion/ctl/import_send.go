// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/url"
	"time"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// checkLimits fails for the losses that are not waived, and prints the others. The node checks them
// too, but it sees only one batch at a time, and only after the upload.
func (s *importSet) checkLimits(ctx context.Context, to client.Endpoint, stderr io.Writer) (limits imports.Limits, _ error) {
	var blocks []imports.Meta
	for _, dir := range s.dirs {
		b := imports.ReadMeta(dir)
		b.FromFile = s.isFile
		blocks = append(blocks, b)
	}
	read := func() error {
		target, err := client.ReadHistory(ctx, to, url.Values{"partitions": {"false"}, "start": {"0"}, "end": {"0"}})
		if err == nil {
			limits, err = client.ReadLimits(ctx, to, target)
		}
		return err
	}
	retrier := client.Retrier{Logger: commandLogger(stderr)}
	if err := retrier.Do(ctx, read); err != nil {
		return limits, errors.Join(s.defects, askForAdmin(err))
	}
	losses, err := limits.Losses(ctx, blocks, time.Now())
	accepted, refused := s.waivers.Judge(losses...)
	if err := errors.Join(s.defects, err, refused); err != nil {
		return limits, err
	}
	cli.PrintWarnings(stderr, accepted)
	if limits.CheckCutoff(blocks, time.Now()) == nil {
		return limits, nil
	}
	err = retrier.Do(ctx, func() error {
		if err := read(); err != nil {
			return err
		}
		return limits.CheckCutoff(blocks, time.Now())
	})
	return limits, err
}

// send imports the blocks, in batches if they exceed importLimit, and prints the warnings. It returns
// the sum of the reports.
func (s *importSet) send(ctx context.Context, to client.Endpoint, dedup imports.Dedup, stderr io.Writer) (*imports.Report, error) {
	blocks := readImportBlocks(s.dirs)
	size := sizeOfBlocks(blocks)
	run := &importRun{to: to, dedup: dedup, waivers: s.waivers, stderr: stderr, retrier: client.Retrier{Logger: commandLogger(stderr)}}
	if size.Within(importLimit) {
		return &run.total, run.send(ctx, blocks)
	}
	target, err := run.describeTarget(ctx)
	if err != nil {
		return nil, err
	}
	batches := splitImport(blocks, target.ReplicaLabels, importLimit)
	run.isSplit = len(batches) > 1
	if !run.isSplit {
		return &run.total, run.send(ctx, batches[0])
	}
	step := progress.Begin(ctx, "Importing", size.Bytes, progress.Bytes)
	defer step.End()
	file := importCheckpoint(target, dedup, batches[0])
	finished := run.resume(file.load(), target, batches)
	for i, some := range batches {
		if i < finished {
			step.Skip(sizeOfBlocks(some).Bytes)
			continue
		}
		err := run.send(ctx, some)
		if err != nil && i > 0 {
			err = fmt.Errorf("%w; %d of %d batches are imported, and repeating the command adds the rest", err, i, len(batches))
		}
		if err != nil {
			return nil, err
		}
		if now, err := run.describeTarget(ctx); err == nil {
			file.save(importedBatches{i + 1, hashBatches(batches[:i+1]), run.total, now.Index, now.Terms})
		}
		step.Add(sizeOfBlocks(some).Bytes)
		fmt.Fprintf(stderr, "imported batch %d of %d\n", i+1, len(batches))
	}
	file.remove()
	if len(run.total.Blocks) == 0 {
		return nil, errors.New("all blocks were skipped; the warnings give the reasons")
	}
	return &run.total, nil
}

// importedBatches describes the first batches of an import, which are finished.
type importedBatches struct {
	Count int            `json:"count"`
	Hash  string         `json:"hash"`
	Total imports.Report `json:"total"`
	// Index and Terms describe the log of the cluster after those batches.
	Index uint64         `json:"index"`
	Terms snapshot.Terms `json:"terms"`
}

// importCheckpoint returns a checkpoint that a later run only finds if the cluster would import the
// same samples, and has deleted none since.
func importCheckpoint(target *client.History, dedup imports.Dedup, first []importBlock) checkpoint[importedBatches] {
	kept := target.Retention
	return newCheckpoint[importedBatches]("import", target.ClusterID, *target.LastDelete, dedup, hashBatches([][]importBlock{first}),
		kept.Longest, kept.SizeBytes, kept.Bucket, kept.BucketRetention, target.RetentionPolicy.Hash())
}

func hashBatches(batches [][]importBlock) string {
	h := sha256.New()
	for _, blocks := range batches {
		for _, b := range blocks {
			fmt.Fprintln(h, b.meta.ULID, b.meta.Bytes) // A delete in the source changes the size of the tombstones.
		}
		fmt.Fprintln(h)
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

// importRun sends the batches of one import.
type importRun struct {
	to      client.Endpoint
	dedup   imports.Dedup
	waivers imports.Waivers
	isSplit bool
	stderr  io.Writer
	retrier client.Retrier
	total   imports.Report // The sum of the finished batches, without their warnings.
}

// resume takes over the result of an interrupted run, and returns the number of its batches.
func (r *importRun) resume(done importedBatches, target *client.History, batches [][]importBlock) int {
	sameBlocks := done.Count <= len(batches) && done.Hash == hashBatches(batches[:done.Count])
	// A cluster that has gone back to older disks reuses log indexes, but in a later term.
	stillInLog := done.Index <= target.Index && target.Terms.Shared(done.Index, done.Terms) == done.Index
	if !sameBlocks || !stillInLog {
		return 0
	}
	r.total = done.Total
	fmt.Fprintf(r.stderr, "resuming an interrupted import after batch %d of %d\n", done.Count, len(batches))
	return done.Count
}

func (r *importRun) describeTarget(ctx context.Context) (h *client.History, err error) {
	err = r.retrier.Do(ctx, func() error {
		h, err = client.ReadHistory(ctx, r.to, url.Values{"partitions": {"false"}})
		return err
	})
	return h, err
}

// send imports one batch. It retries transient failures, but not a lack of disk space, because each
// attempt would fill the disks again.
func (r *importRun) send(ctx context.Context, blocks []importBlock) error {
	var dirs []string
	for _, b := range blocks {
		dirs = append(dirs, b.dir)
	}
	size := sizeOfBlocks(blocks).Bytes
	var report *imports.Report
	var diskFull error
	err := r.retrier.Do(ctx, func() (err error) {
		report, err = r.request(ctx, dirs, size)
		if errors.Is(client.Sentinel(err), durable.ErrDiskFull) {
			diskFull = fmt.Errorf("the import of %d bytes does not fit; free disk space or import fewer blocks: %w", size, err)
			return nil
		}
		return err
	})
	if err := errors.Join(err, diskFull); err != nil {
		return err
	}
	for _, w := range report.Warnings {
		fmt.Fprintf(r.stderr, "warning: %s\n", w)
	}
	r.total.Index = report.Index
	r.total.Blocks = append(r.total.Blocks, report.Blocks...)
	r.total.Samples += report.Samples
	r.total.Expired += report.Expired
	r.total.Conflicts += report.Conflicts
	r.total.Duplicates += report.Duplicates
	r.total.Deduplicated += report.Deduplicated
	r.total.ExpectedCutoff = max(r.total.ExpectedCutoff, report.ExpectedCutoff)
	return nil
}

func (r *importRun) request(ctx context.Context, dirs []string, size int64) (*imports.Report, error) {
	step := progress.Begin(ctx, "Sending the blocks", size, progress.Bytes)
	defer step.End()
	left := size
	sent := func(n int64) {
		step.Add(n)
		left -= n
		if left == 0 { // The node reports the remaining steps.
			step.End()
		}
	}
	options := client.ImportOptions{Dedup: r.dedup, Waivers: r.waivers}
	if r.isSplit {
		options.Batch = &imports.Batch{SecondReplica: r.total.Deduplicated > 0}
	}
	return client.Import(ctx, r.to, dirs, options, sent)
}
