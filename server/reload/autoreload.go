// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// FilePollInterval is the time between the polls that decide whether a file is stable.
	FilePollInterval = time.Second
	// rolesStablePolls and configStablePolls are the numbers of polls that must confirm a change. A
	// revocation is urgent, and half a roles file does less harm than half a retention policy.
	rolesStablePolls  = 1
	configStablePolls = 2
	// maxUnstablePolls is the number of polls after which a postponed reload is reported as failed.
	maxUnstablePolls = 60
)

var errUnstable = errors.New("the configuration files keep changing; they are reloaded automatically only once the writes pause")

// stability detects that watched files are no longer being written. That cannot be seen from their
// content, because the first half of a YAML file is often valid.
type stability[State comparable] struct {
	last    State
	repeats int
}

// observe records a poll, and reports whether the previous n polls have seen the same state.
func (s *stability[State]) observe(state State, n int) bool {
	if s.repeats++; state != s.last {
		s.last, s.repeats = state, 0
	}
	return s.repeats >= n
}

// configState is the state of the configuration file and of the files that are loaded with it.
type configState struct {
	sum string
	// modified holds the modification times. They expose a writer that every poll catches at the
	// same place in the file.
	modified string
}

// autoReloader reloads the configuration when its files have changed and are stable.
type autoReloader struct {
	reloader  *Reloader
	interval  time.Duration
	stability stability[configState]
	postponed int // consecutive polls that found a change, but could not reload
}

// poll reloads the configuration if that is due, and returns the time until the next poll.
func (a *autoReloader) poll() time.Duration {
	state := a.read()
	stable := a.stability.observe(state, configStablePolls)
	current := !a.reloader.outdated(state.sum)
	if !current && stable {
		current = a.reload(state)
	}
	if current {
		a.postponed = 0
		return a.interval
	}
	a.postponed++
	if a.postponed%maxUnstablePolls == 0 {
		_ = a.reloader.fail(errUnstable) // fail logs the error.
	}
	return FilePollInterval
}

// reload reports false if it gave up because the files left state while they were being loaded.
func (a *autoReloader) reload(state configState) bool {
	a.reloader.logger.Info("Configuration file change detected, reloading the configuration")
	err := a.reloader.reloadConfig(func() bool { return a.read() == state })
	return !errors.Is(err, errUnstable) // reloadConfig logs other errors.
}

func (a *autoReloader) read() configState {
	loader, file := a.reloader.loader, a.reloader.Config().File
	sum, paths := loader.checksum(), []string{loader.file.Path, loader.policy.path, loader.bucket}
	for _, pattern := range slices.Concat(file.RuleFiles, file.ScrapeConfigFiles) {
		matches, _ := filepath.Glob(pattern) // The pattern was validated when it was loaded.
		paths = append(paths, matches...)
	}
	var modified strings.Builder
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil { // The checksum covers missing files.
			fmt.Fprintln(&modified, info.ModTime().UnixNano())
		}
	}
	return configState{sum: sum, modified: modified.String()}
}
