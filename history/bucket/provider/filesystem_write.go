// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/internal/durable"
)

const (
	// tempSuffix ends the name of a file whose upload is incomplete. objstore writes to NAME.swap.
	// Filesystem writes to NAME.<16 hex digits>.swap, so that uploads never block each other.
	tempSuffix = ".swap"
	// abandonedAfter is how long a temporary file must be unmodified to count as left by a crash.
	abandonedAfter = time.Hour
	// createAttempts bounds the retries when a Delete removes the empty directory of an upload.
	createAttempts = 10
)

var (
	tempEnding = regexp.MustCompile(`(\.[0-9a-f]{16})?\.swap$`)
	// ownTempEnding cannot match the file of another program.
	ownTempEnding = regexp.MustCompile(`\.[0-9a-f]{16}\.swap$`)
	errExists     = errors.New("object already exists")
)

func isTemporary(e fs.DirEntry) bool { return !e.IsDir() && strings.HasSuffix(e.Name(), tempSuffix) }

// SupportedObjectUploadOptions implements objstore.Bucket.
func (*Filesystem) SupportedObjectUploadOptions() []objstore.ObjectUploadOptionType {
	return []objstore.ObjectUploadOptionType{objstore.IfNotExists}
}

// Upload implements objstore.Bucket. Readers see the old object or the complete new one, and the
// new one survives a power failure once Upload has returned.
func (b *Filesystem) Upload(ctx context.Context, name string, r io.Reader, options ...objstore.ObjectUploadOption) error {
	if err := objstore.ValidateUploadOptions(b.SupportedObjectUploadOptions(), options...); err != nil {
		return err
	}
	file, err := b.path(ctx, name)
	if err != nil {
		return err
	}
	if strings.HasSuffix(name, tempSuffix) {
		return fmt.Errorf("names that end in %s are reserved for temporary files", tempSuffix)
	}
	removeTemporary(filepath.Dir(file), func(e fs.DirEntry) bool { return isUploadOf(e, file) && isAbandoned(e) })
	temp, err := b.createTemporary(file)
	if err != nil {
		return err
	}
	defer os.Remove(temp.Name())
	b.handOver(temp.Name())
	if _, err := io.Copy(temp, contextReader{ctx, r}); err != nil {
		return errors.Join(err, temp.Discard())
	}
	if objstore.ApplyObjectUploadOptions(options...).IfNotExists {
		err = closeAsNew(temp, file)
	} else {
		err = temp.CloseAs(file)
	}
	// Sync every level, because a concurrent upload may have created one without syncing it yet.
	for dir := file; err == nil && dir != b.root; {
		dir = filepath.Dir(dir)
		if err = durable.SyncDir(dir); errors.Is(err, fs.ErrNotExist) { // Deleted in the meantime.
			err = nil
		}
	}
	return err
}

// closeAsNew is like temp.CloseAs, but does not replace an existing file.
func closeAsNew(temp *durable.File, file string) error {
	if err := temp.Close(); err != nil {
		return err
	}
	err := durable.Link(temp.Name(), file)
	if errors.Is(err, fs.ErrExist) {
		return errExists
	}
	return err
}

func (b *Filesystem) createTemporary(file string) (f *durable.File, err error) {
	if err := durable.MkdirAll(b.root, 0o777); err != nil {
		if cause := b.classify(fs.ErrNotExist); !errors.Is(cause, fs.ErrNotExist) {
			return nil, cause
		}
		return nil, err
	}
	for range createAttempts {
		if err = b.createBackupFolder(file); err == nil {
			err = os.MkdirAll(filepath.Dir(file), 0o777)
		}
		if err == nil {
			f, err = durable.Create(fmt.Sprintf("%s.%016x%s", file, rand.Uint64(), tempSuffix))
		}
		if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) {
			break
		}
	}
	return f, err
}

// Delete implements objstore.Bucket. It also removes the directories that become empty.
func (b *Filesystem) Delete(ctx context.Context, name string) error {
	file, err := b.path(ctx, name)
	if err != nil {
		return err
	}
	info, err := os.Lstat(file)
	if err == nil && info.IsDir() {
		return fs.ErrNotExist
	}
	if err == nil {
		err = os.Remove(file)
	}
	if err != nil {
		return b.classify(err)
	}
	dir := filepath.Dir(file)
	removeTemporary(dir, func(e fs.DirEntry) bool {
		return e.Name() == filepath.Base(file)+tempSuffix || isUploadOf(e, file) && isAbandoned(e)
	})
	for ; dir != b.root && !mayHoldObjects(dir); dir = filepath.Dir(dir) {
		if !removeAbandoned(dir) {
			break
		}
	}
	// The order of deletions must survive a power failure: meta.json goes before the index.
	for {
		err := durable.SyncDir(dir)
		if !errors.Is(err, fs.ErrNotExist) || dir == b.root {
			return err
		}
		dir = filepath.Dir(dir) // A concurrent Delete has removed the directory.
	}
}

// removeAbandoned removes dir if it holds only abandoned temporary files and empty directories. It
// reports whether dir is gone.
func removeAbandoned(dir string) bool {
	if info, err := os.Lstat(dir); err != nil || !info.IsDir() {
		return false
	}
	removeTemporary(dir, isAbandoned)
	entries, _ := os.ReadDir(dir) // If this fails, so does Rmdir.
	for _, e := range entries {
		if e.IsDir() {
			removeAbandoned(filepath.Join(dir, e.Name()))
		}
	}
	return syscall.Rmdir(dir) == nil
}

// removeTemporary removes the matching temporary files in dir. It ignores errors, because a file
// that remains only wastes disk space.
func removeTemporary(dir string, matches func(fs.DirEntry) bool) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if isTemporary(e) && matches(e) {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

func isUploadOf(e fs.DirEntry, file string) bool {
	return tempEnding.ReplaceAllString(e.Name(), "") == filepath.Base(file)
}

func isAbandoned(e fs.DirEntry) bool {
	info, err := e.Info()
	return err == nil && time.Since(info.ModTime()) > abandonedAfter
}

// contextReader fails once its context is done.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}
