// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"time"

	"github.com/klauspost/compress/gzip"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/samplefile"
)

const (
	// sortBufferBytes limits the samples of a file that are in memory.
	sortBufferBytes = 128 << 20
	// conversionBytes is the soft memory limit of a conversion. The longest JSON line needs about half
	// of it, but the garbage collector would let the heap grow to twice its live size.
	conversionBytes = 768 << 20
)

// convertFile turns a file of samples into blocks in s.tempDir, which the caller removes.
func (s *importSet) convertFile(ctx context.Context, path string, stderr io.Writer) error {
	defects, err := s.sortFile(ctx, path)
	switch {
	case ctx.Err() != nil: // The program that writes to a pipe gets Ctrl-C too, which can cause any error.
		return fmt.Errorf("nothing was imported: %w", context.Cause(ctx))
	case err != nil:
		return fmt.Errorf("nothing was imported: %w", err)
	case len(s.dirs) == 0:
		return fmt.Errorf("nothing was imported, because all samples are defective:\n  %s", strings.Join(defects, "\n  "))
	case len(defects) > 0 && !s.waivers.AcceptGaps:
		s.defects = fmt.Errorf("the file has defective samples:\n  %s\n"+
			"Correct the file, or pass --accept-gaps to leave out these samples, and any that contradict stored ones", strings.Join(defects, "\n  "))
		return nil
	}
	for _, defect := range defects {
		cli.PrintWarnings(stderr, []string{"left out: " + defect})
	}
	return nil
}

// sortFile writes the blocks of a file, and describes the samples that it has left out.
func (s *importSet) sortFile(ctx context.Context, path string) (defects []string, err error) {
	limit := debug.SetMemoryLimit(-1)
	debug.SetMemoryLimit(min(limit, conversionBytes))
	defer debug.SetMemoryLimit(limit)
	_ = fileutil.SweepWorkDirs("") // Leftovers only waste space.
	s.tempDir, err = fileutil.NewWorkDir("")
	if err != nil {
		return nil, fmt.Errorf("importing a file needs a temporary directory; set TMPDIR to a writable one: %w", err)
	}
	file, err := openSeekable(ctx, path, s.tempDir.Path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	sorter := samplefile.NewSorter(s.tempDir.Path, sortBufferBytes)
	defer sorter.Close()
	now := time.Now()
	options := samplefile.Options{
		Now: now.UnixMilli(), Newest: now.Add(peers.MaxAhead).UnixMilli(), Milliseconds: s.milliseconds,
		Add:     func(series *samplefile.Series, x storage.Sample) error { return sorter.Add(ctx, series, x) },
		Defects: &samplefile.Defects{},
	}
	err = readDecompressed(ctx, file, "Checking the format", func(r io.Reader) (err error) {
		options.Format, err = samplefile.Detect(r)
		return err
	})
	if err == nil {
		err = readDecompressed(ctx, file, "Reading the file", func(r io.Reader) error { return samplefile.Read(r, options) })
	}
	if err == nil {
		s.dirs, err = sorter.Finish(ctx)
	}
	if err != nil {
		return nil, err
	}
	defects = options.Defects.Describe()
	if err := sorter.Conflicts(); err != nil {
		defects = append(defects, err.Error())
	}
	return defects, nil
}

// openSeekable opens a file that can be read twice. It copies a pipe to tempDir.
func openSeekable(ctx context.Context, path, tempDir string) (file *os.File, err error) {
	file = os.Stdin
	if path != cli.Stdin { // In a container, the user may not be allowed to open it again.
		file, err = os.Open(path)
		if err != nil {
			return nil, err
		}
	}
	info, err := file.Stat()
	if err == nil && info.Mode().IsRegular() {
		return file, nil
	}
	spool, err := os.Create(filepath.Join(tempDir, "input"))
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	step := progress.Begin(ctx, "Receiving the input", 0, progress.Bytes)
	defer step.End()
	copied := make(chan error, 1)
	go func() { // A read from a terminal cannot be interrupted.
		_, err := io.Copy(spool, steppedReader{ctx, file, step})
		copied <- errors.Join(err, file.Close())
	}()
	select {
	case err = <-copied:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return nil, errors.Join(err, spool.Close())
	}
	return spool, nil
}

// readDecompressed passes the contents of file to read, as a step with the given name.
func readDecompressed(ctx context.Context, file *os.File, name string, read func(io.Reader) error) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	step := progress.Begin(ctx, name, info.Size(), progress.Bytes)
	defer step.End()
	raw := bufio.NewReaderSize(steppedReader{ctx, io.NewSectionReader(file, 0, info.Size()), step}, 256<<10)
	magic, _ := raw.Peek(len(samplefile.GzipMagic)) // An error recurs at the next read.
	if string(magic) != samplefile.GzipMagic {
		return read(raw)
	}
	unzipped, err := gzip.NewReader(raw)
	if err == nil {
		err = read(unzipped)
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("the compressed file is truncated, so repeat the export or the copy: %w", err)
	}
	return err
}

// steppedReader adds the bytes that it reads to a step, and fails once ctx is done.
type steppedReader struct {
	ctx  context.Context
	r    io.Reader
	step *progress.Step
}

func (s steppedReader) Read(p []byte) (int, error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := s.r.Read(p)
	s.step.Add(int64(n))
	return n, err
}
