// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

const (
	// MaxVersions and maxHistoryBytes limit the stored versions. The current version and the one before
	// it are always kept.
	MaxVersions     = 10
	maxHistoryBytes = 16 << 20
	// maxListedChanges limits Version.Changed.
	maxListedChanges = 5
)

var (
	// ErrInvalid is wrapped by the errors for a request that cannot succeed as it is.
	ErrInvalid = errors.New("nothing was changed")
	// ErrConflict is wrapped by the errors for a request that another one has overtaken.
	ErrConflict = errors.New("conflict with another push")

	versions = kv.BindJSONMap[Version](kv.ConfigVersions)
)

// Version describes a stored bundle. Its encoding is stored, and is part of the HTTP API.
type Version struct {
	Number uint64    `json:"version"`
	Time   time.Time `json:"time"`
	User   string    `json:"user"`
	// Request is the ID of the request that created this version.
	Request string `json:"request"`
	// Origin is the ID of the request that first pushed these files. A rollback and a restore keep it.
	// Unlike a hash, it reveals nothing about secrets.
	Origin string `json:"origin"`
	// RollbackOf is the version whose files a rollback has copied, or 0.
	RollbackOf uint64 `json:"rollback_of"`
	// Changed names the first few of the ChangedCount files that differ from the previous version.
	Changed      []string `json:"changed"`
	ChangedCount int      `json:"changed_count"`
	// Removed has the files in Changed that this version lacks.
	Removed []string `json:"removed,omitempty"`
}

// String returns the number of v with its user and time.
func (v Version) String() string {
	return fmt.Sprintf("version %d (%s, %s)", v.Number, v.User, v.Time.UTC().Format(time.RFC3339))
}

// Stored is a version with its files, as the result of Bundle.Pack.
type Stored struct {
	Version
	Archive []byte `json:"archive"`
}

// History holds the stored versions, newest first. The first one is the current one.
type History []Stored

// ReadHistory returns a consistent view of the stored versions.
func ReadHistory(r kv.Reader) (History, error) {
	snapshot := kv.PushedConfig.Snapshot(r)
	var h History
	for _, item := range slices.Backward(versions.List(snapshot)) {
		archive, _, err := kv.ConfigBundles.Get(snapshot, item.ID)
		if err := errors.Join(item.Err, err); err != nil {
			return nil, err
		}
		h = append(h, Stored{item.Value, archive})
	}
	return h, nil
}

// Current returns the current version. Its Number is 0 if nothing was pushed yet.
func (h History) Current() Stored {
	if len(h) == 0 {
		return Stored{}
	}
	return h[0]
}

// Files returns the files of s, or none for the zero value.
func (s Stored) Files() (Bundle, error) {
	if s.Number == 0 {
		return Bundle{}, nil
	}
	b, err := unpack(s.Archive)
	if err != nil {
		return nil, fmt.Errorf("read version %d of the configuration: %w", s.Number, err)
	}
	return b, nil
}

// Step is the outcome of History.Plan.
type Step struct {
	// Version is the version that has the requested files.
	Version Version
	// Unchanged is true if an earlier request has created Version.
	Unchanged bool
	// Changes store Version. They are empty if it is already stored.
	Changes kv.Changes
	// Files are the files of Version, if there are Changes.
	Files Bundle
}

// Plan decides a request. The result is only valid while h is the cluster's history.
func (h History) Plan(r Request, user string, now time.Time) (Step, error) {
	current := h.Current()
	if i := slices.IndexFunc(h, func(s Stored) bool { return s.Request == r.ID }); i == 0 {
		return Step{Version: current.Version}, nil // The request is a retry.
	} else if i > 0 {
		return Step{}, fmt.Errorf("%w: the files became version %d, but %s has replaced them", ErrConflict, h[i].Number, current)
	}
	files, origin, err := h.requestedFiles(r)
	if err != nil {
		return Step{}, err
	}
	before, _ := current.Files() // A push must be able to replace an unreadable version.
	changed := changedFiles(before, files)
	switch {
	case len(changed) == 0:
		return Step{Version: current.Version, Unchanged: true}, nil
	case r.Base != current.Number && current.Number == 0:
		return Step{}, fmt.Errorf("%w: the request is based on version %d, but the cluster has no version", ErrConflict, r.Base)
	case r.Base != current.Number:
		return Step{}, fmt.Errorf("%w: %s was stored first, so nothing was changed; compare with deucalion config diff, and try again", ErrConflict, current)
	}
	step := Step{Files: files, Version: Version{
		Number: current.Number + 1, Time: now.UTC().Truncate(time.Second), User: user, Request: r.ID, Origin: origin, RollbackOf: r.RollbackTo,
		Changed: changed[:min(len(changed), maxListedChanges)], ChangedCount: len(changed),
	}}
	for _, name := range step.Version.Changed {
		if _, exists := files[name]; !exists {
			step.Version.Removed = append(step.Version.Removed, name)
		}
	}
	archive, err := files.Pack()
	if err != nil {
		return Step{}, err
	}
	versions.Set(&step.Changes, kv.HexID(step.Version.Number), step.Version)
	kv.ConfigBundles.Set(&step.Changes, kv.HexID(step.Version.Number), archive)
	h.trim(&step.Changes, len(archive))
	return step, nil
}

func (h History) requestedFiles(r Request) (_ Bundle, origin string, _ error) {
	if r.RollbackTo == 0 {
		return r.Files, r.ID, nil
	}
	i := slices.IndexFunc(h, func(s Stored) bool { return s.Number == r.RollbackTo })
	if i < 0 {
		return nil, "", fmt.Errorf("%w: version %d is not stored; deucalion config history lists the versions", ErrInvalid, r.RollbackTo)
	}
	files, err := h[i].Files()
	return files, h[i].Origin, err
}

// trim deletes the versions that exceed the limits once a version of the given size is added.
func (h History) trim(changes *kv.Changes, size int) {
	for i, s := range h {
		size += len(s.Archive)
		if i > 0 && (i+2 > MaxVersions || size > maxHistoryBytes) {
			versions.Delete(changes, kv.HexID(s.Number))
			kv.ConfigBundles.Delete(changes, kv.HexID(s.Number))
		}
	}
}

// CurrentNumber returns the number of the current version, or 0.
func CurrentNumber(r kv.Reader) uint64 {
	history, _ := ReadHistory(r) // A node reports an unreadable history when it loads it.
	return history.Current().Number
}
