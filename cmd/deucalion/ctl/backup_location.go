// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/history/bucket"
)

const (
	locationHelp = "A directory, or an object storage configuration file in the Thanos format."
	// shareGuide says where to run a command if the backups are on a share.
	shareGuide = `see "Restore from a shared directory" in docs/how-to/backup.md`
	// locationRemedy is appended to the errors for values that were probably meant as object
	// storage.
	locationRemedy = "pass a local directory, or the path of a YAML file that configures the object storage, " +
		"such as {type: S3, config: {bucket: NAME, endpoint: HOST}, prefix: PATH}"
)

var (
	// urlLike also matches s3:/bucket, which remains after a script has cleaned the path.
	urlLike = regexp.MustCompile(`^[^/]*:/|://`)
	// remoteLike matches user@host:path, host:9000/bucket, arn:aws:s3:::bucket and inline YAML, but
	// not a name with a time of day.
	remoteLike = regexp.MustCompile(`^[^/:]*:(\D|\d{3}|$)`)
	configLike = regexp.MustCompile(`(?i)\.(ya?ml|json|conf|config|cfg|toml|ini)$`)
)

// openDestination opens the location in --to. A directory is created when it is first written to.
func openDestination(location string) (objstore.Bucket, error) {
	info, err := statLocation("--to", location)
	if err != nil {
		return nil, err
	}
	// Docker creates a directory when the source of a bind mount is missing.
	if info != nil && info.IsDir() && configLike.MatchString(location) {
		return nil, fmt.Errorf("--to: %s is a directory, but is named like a configuration file; put the file there, or add a trailing slash to use the directory", location)
	}
	return bucket.OpenPath(location)
}

// openSource opens the location in --from, which must exist.
func openSource(location string) (objstore.Bucket, error) { return openExisting("--from", location) }

// openRoot opens a location with open, and rejects it if it is one level too deep.
func openRoot(ctx context.Context, open func(string) (objstore.Bucket, error), location string) (objstore.Bucket, error) {
	b, err := open(location)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	// The credentials may be limited to backup/. The command itself reports other failures.
	if tooDeep, _ := backup.IsFolder(ctx, b); !tooDeep {
		return b, nil
	}
	if info, err := os.Stat(location); err == nil && !info.IsDir() {
		return nil, fmt.Errorf("%s points at the backup/ folder of a backup location; remove that folder from its prefix or directory", location)
	}
	dir, err := filepath.Abs(location)
	if err != nil {
		return nil, err
	}
	if filepath.Base(dir) != "backup" {
		return nil, fmt.Errorf("%s has the contents of a backup/ folder; move or mount them at %s", location, filepath.Join(dir, "backup"))
	}
	return nil, fmt.Errorf("%s is the backup/ folder of a backup location; pass its parent, %s", location, filepath.Dir(dir))
}

// longTermFlag adds --long-term-storage, and returns a function that opens it. The bucket is nil if
// the flag is not given.
func longTermFlag(app *kingpin.Application) func(context.Context) (objstore.Bucket, error) {
	var given bool
	location := app.Flag("long-term-storage", "Long-term storage of the cluster that made the backup. "+locationHelp+
		" Default: --from, or the cluster's --objstore.config-file if that path exists on this machine.").IsSetByUser(&given).String()
	open := func(path string) (objstore.Bucket, error) { return openExisting("--long-term-storage", path) }
	return func(ctx context.Context) (objstore.Bucket, error) {
		if !given {
			return nil, nil
		}
		return openRoot(ctx, open, *location)
	}
}

func openExisting(flag, location string) (objstore.Bucket, error) {
	info, err := statLocation(flag, location)
	if err != nil {
		return nil, err
	}
	if info == nil {
		return nil, fmt.Errorf("%s: %s does not exist on this machine; if it is on a share, run the command on a node that mounts it (%s); otherwise %s",
			flag, location, shareGuide, locationRemedy)
	}
	return bucket.OpenPath(location)
}

// statLocation rejects values that would silently become a local directory although the operator
// meant something else. It returns nil for a plausible directory that does not exist yet.
func statLocation(flag, location string) (fs.FileInfo, error) {
	// The value is not echoed in these errors, because it may contain credentials.
	if urlLike.MatchString(location) {
		return nil, fmt.Errorf("%s does not take a URL; %s", flag, locationRemedy)
	}
	info, err := os.Stat(location)
	switch {
	case err == nil:
		return info, nil
	case location == "":
		return nil, fmt.Errorf("%s is empty; %s", flag, locationRemedy)
	case remoteLike.MatchString(location):
		return nil, fmt.Errorf("%s does not take a remote address or inline configuration; %s", flag, locationRemedy)
	case !errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%s: %w", flag, err)
	case configLike.MatchString(location):
		return nil, fmt.Errorf("%s: configuration file %s does not exist; %s", flag, location, locationRemedy)
	case strings.HasPrefix(location, "~"), strings.HasPrefix(location, "$"):
		return nil, fmt.Errorf("%s: %s was not expanded by the shell; pass an absolute path", flag, location)
	}
	if target, err := os.Readlink(filepath.Clean(location)); err == nil {
		return nil, fmt.Errorf("%s: %s is a symbolic link to %s, which does not exist; create or mount it first", flag, location, target)
	}
	return nil, nil
}

// explainDenied adds the remedies to an error about the permissions in a backup directory.
func explainDenied(err error) error {
	denied, ok := errors.AsType[*fs.PathError](err)
	if !ok || !errors.Is(denied, fs.ErrPermission) || !strings.Contains(denied.Path+"/", "/backup/") {
		return err
	}
	return fmt.Errorf(`%w; run the command as the owner of the backup directory, as with "sudo -u deucalion"; `+
		`if files in it have another owner, correct that with "chown -R"`, err)
}

// tempDirFlag adds --temp-dir, and returns a function that resolves it to a writable directory.
func tempDirFlag(app *kingpin.Application) func() (string, error) {
	dir := app.Flag("temp-dir", "Directory for temporary copies of blocks. Default: the first writable one of $TMPDIR, /tmp, /data and the working directory.").String()
	return func() (string, error) {
		if *dir != "" {
			return firstWritable(*dir)
		}
		// The container image has no /tmp, and usually runs read-only except for its /data volume.
		return firstWritable(os.TempDir(), "/tmp", "/data", ".")
	}
}

func firstWritable(dirs ...string) (string, error) {
	var failures []error
	for _, dir := range dirs {
		probe, err := os.MkdirTemp(dir, "deucalion-")
		if err == nil {
			return dir, os.Remove(probe)
		}
		failures = append(failures, err)
	}
	return "", fmt.Errorf("no writable directory for temporary files; set --temp-dir to one:\n%w", errors.Join(failures...))
}
