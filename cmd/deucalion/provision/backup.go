// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/deucaliondb/deucalion/history/bucket"
)

const (
	backupArgsFile   = "backup.args"
	backupHTTPFile   = "backup-http.yml"
	backupBucketFile = "backup-bucket.yml"

	backupInterval = "1d"
	backupsKept    = "30"
)

var (
	configLike = regexp.MustCompile(`(?i)\.(ya?ml|json)$`)
	// protectedDir matches the directories that deucalion-backup.service hides or cannot write.
	protectedDir = regexp.MustCompile(`^/(home|root|usr|etc|boot|var/lib/deucalion)?(/|$)`)
)

func (r record) hasBackup() bool { return r.BackupDir != "" || r.BackupFile != "" }

// parseBackup returns the values of record.BackupDir and record.BackupFile for --backup.
func parseBackup(clusterDir, destination string) (dir, file string, _ error) {
	const expected = "pass the absolute path of a directory that all nodes share, or a file on this machine that configures the object storage"
	info, err := os.Stat(destination)
	switch {
	case destination == "":
		return "", "", nil
	case err == nil && !info.IsDir():
		file, err := filepath.Abs(destination)
		return "", strings.TrimPrefix(file, clusterDir+"/"), err
	case strings.Contains(destination, ":"):
		// The value is not echoed, because it may contain credentials.
		return "", "", errors.New("--backup does not take a URL or a remote address; " + expected)
	case configLike.MatchString(destination):
		return "", "", fmt.Errorf("--backup: %s is not a file on this machine; %s", destination, expected)
	case !path.IsAbs(destination) || !plainPath.MatchString(destination):
		return "", "", fmt.Errorf("--backup: %q is not an absolute path of letters, digits and _ . / -; %s", destination, expected)
	case protectedDir.MatchString(path.Clean(destination)):
		return "", "", fmt.Errorf("--backup: the backup service cannot write to %s; mount a share at a path such as /mnt/backups", destination)
	}
	return path.Clean(destination), "", nil
}

func (p *plan) planBackup() error {
	if !p.cluster.hasBackup() {
		// Copying a directory deletes no file on the node, but the service skips an empty one.
		for _, node := range p.cluster.Nodes {
			name := path.Join(node, backupArgsFile)
			text, _, err := p.read(name)
			if err != nil {
				return err
			}
			if strings.HasPrefix(string(text), headerStart) {
				p.put(name, nil, plainMode)
			}
		}
		return nil
	}
	destination := p.cluster.BackupDir
	if p.cluster.BackupFile != "" {
		source := p.cluster.BackupFile
		if !filepath.IsAbs(source) {
			source = p.path(source)
		}
		text, err := readText(source)
		if err != nil {
			return fmt.Errorf("cannot read the destination of the backups; restore the file, or pass --backup again: %w", err)
		}
		if err := bucket.CheckConfig(text, slog.New(slog.DiscardHandler)); err != nil {
			return fmt.Errorf("%s: %w", source, err)
		}
		if !filepath.IsAbs(p.cluster.BackupFile) {
			p.secrets = append(p.secrets, p.cluster.BackupFile)
		}
		p.putOnNodes(backupBucketFile, text, secretMode)
		destination = nodeConfigDir + backupBucketFile
	}
	p.putOnNodes(backupUser+".password", []byte(p.passwords[backupUser]+"\n"), secretMode)
	args := []string{
		"--to=" + destination,
		"--keep=" + backupsKept,
		"--url=" + p.nodeURLs(),
		"--http.config.file=" + nodeConfigDir + backupHTTPFile,
	}
	for _, node := range p.cluster.Nodes {
		if err := p.generate(path.Join(node, backupArgsFile), formatArgs(args), plainMode); err != nil {
			return err
		}
		if err := p.generate(path.Join(node, backupHTTPFile), clientConfig(backupUser), plainMode); err != nil {
			return err
		}
	}
	return nil
}
