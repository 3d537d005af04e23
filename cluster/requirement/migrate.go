// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package requirement

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// Up to 0.9.0, markerFile listed the flags that had secured the HTTP port at the last start.
const (
	markerFile    = "web-security"
	markerSecured = "--web.config.file"
	markerRoles   = "--web.roles.file"
)

// marker is the content of markerFile. It protects a node that loses a flag in the upgrade itself,
// before the cluster has any record.
type marker struct {
	secured bool // The node had TLS or passwords.
	roles   bool
}

// openMarker reads markerFile, and removes the entries that offer turns off on purpose. It keeps the
// others, because 0.9.0 needs them if the upgrade is undone.
func openMarker(dir string, offer Offer, logger *slog.Logger) (marker, error) {
	path := filepath.Join(dir, markerFile)
	line, err := durable.ReadLine(path)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, durable.ErrChecksum): // 0.9.0 ignores a corrupt file too.
		return marker{}, nil
	case err != nil:
		return marker{}, fmt.Errorf("read the flags that have secured the HTTP port: %w", err)
	}
	isOpen := offer.On&(Passwords|TLS) == 0 && offer.Off&(Passwords|TLS) != 0
	before := strings.Fields(string(line))
	after := slices.DeleteFunc(slices.Clone(before), func(flag string) bool {
		return flag == markerSecured && isOpen || flag == markerRoles && offer.Off&Roles != 0
	})
	if len(after) < len(before) {
		// The node must be able to start on a full disk, so a failed write is only a warning.
		if err := durable.ReplaceLine(path, []byte(strings.Join(after, " "))); err != nil {
			logger.Warn("Failed to record that a protection of the HTTP port is off on purpose; the next start retries", "err", err)
		}
	}
	return marker{secured: slices.Contains(after, markerSecured), roles: slices.Contains(after, markerRoles)}, nil
}

// required returns the features that m demands of a node. The file does not tell TLS from passwords,
// so it is enough to specify either.
func (m marker) required(offer Offer) (required Set) {
	if m.secured && offer.unspecified()&(Passwords|TLS) == Passwords|TLS {
		required |= Passwords | TLS
	}
	if m.roles {
		required |= Roles
	}
	return required
}
