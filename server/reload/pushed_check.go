// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/server/configcheck"
)

// Check implements configpush.Local.
func (p *Pushed) Check(ctx context.Context, b config.Bundle) (v protocol.PushVerdict) {
	select {
	case <-p.started:
	case <-ctx.Done():
		return protocol.PushVerdict{Unchecked: "the node is still starting"}
	}
	p.checking.Lock()
	defer p.checking.Unlock()
	checked := false
	err := p.dir.Stage(b, func(dir string) {
		v, checked = p.reloader.checkStaged(dir), true
	})
	if err != nil {
		p.logger.Warn("Failed to write or remove the files of a push that is being checked", "err", err)
	}
	if !checked {
		v.Unchecked = err.Error()
	}
	return v
}

// checkStaged checks the bundle in dir as "deucalion check config" does, and then runs a reload up to
// the point at which it would change something.
func (r *Reloader) checkStaged(dir string) (v protocol.PushVerdict) {
	loader := r.loader
	loader.file = FileConfig{Path: filepath.Join(dir, config.MainFile)}
	loader.pushed, loader.logger = config.Dir(filepath.Dir(dir)), slog.New(slog.DiscardHandler)

	var rejections []string
	report := func(_, path string, err error) {
		if err == nil {
			return
		}
		if !strings.Contains(err.Error(), path) {
			err = fmt.Errorf("%s: %w", path, err)
		}
		text := relativeTo(dir, err).Error()
		switch {
		case !strings.HasPrefix(path, dir):
			// A node's own file may be written later, or be needed by a job that runs elsewhere.
			v.Warnings = append(v.Warnings, text)
		case !slices.Contains(rejections, text):
			rejections = append(rejections, text)
		}
	}
	warn := func(path, message string) {
		switch {
		case message != configcheck.NoMatch:
		case strings.HasPrefix(path, dir):
			return // The command has already warned, with the line.
		default:
			message = "no file on the node matches the pattern; files with absolute paths are not pushed"
		}
		v.Warnings = append(v.Warnings, relativeTo(dir, fmt.Errorf("%s: %s", path, message)).Error())
	}
	lint := func(_, _, path, message string) { warn(path, message) }
	FileChecker{Report: report, Lint: lint, warn: warn}.checkConfiguration(loader, 0)
	if len(rejections) == 0 {
		var warnings strings.Builder // Such as that a retention of 6m means minutes.
		loader.logger = messageLogger(&warnings)
		report("", loader.file.Path, r.rehearse(loader))
		for line := range strings.Lines(warnings.String()) {
			v.Warnings = append(v.Warnings, strings.TrimSpace(strings.TrimPrefix(line, slog.MessageKey+"=")))
		}
	}
	v.Rejection = strings.Join(rejections, "\n")
	return v
}

// messageLogger returns a logger that writes warnings without their time and level.
func messageLogger(w io.Writer) *slog.Logger {
	dropHeader := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey || a.Key == slog.LevelKey {
			return slog.Attr{}
		}
		return a
	}
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn, ReplaceAttr: dropHeader}))
}

// rehearse returns the error with which the components would reject the files of loader.
func (r *Reloader) rehearse(loader configLoader) error {
	c, err := loader.reload()
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	_, err = r.prepareLocked(r.withClusterLabels(c), r.Config())
	return err
}

// relativeTo redacts err, and names the files in dir as the operator knows them.
func relativeTo(dir string, err error) error {
	return redact.Error(errors.New(strings.ReplaceAll(err.Error(), dir+"/", "")))
}
