// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// Files in the data directory.
const (
	recordName = "raft/place"
	markerName = "cloned" // Holds the evidence.
)

// loadOrigin returns the record in the data directory dir, and whether there is a readable one.
func loadOrigin(dir string) (r CloneRecord, ok bool) {
	line, err := durable.ReadLine(filepath.Join(dir, recordName))
	ok = err == nil && json.Unmarshal(line, &r) == nil
	return r, ok
}

// Save writes r to the data directory dir.
func (r CloneRecord) Save(dir string) error {
	line, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return durable.ReplaceLine(filepath.Join(dir, recordName), line)
}

// markClone makes CheckClone fail from now on, and returns the same error.
func markClone(dir, evidence string) error {
	// Not written through a temporary file, because the empty file that a full disk leaves counts too.
	f, err := durable.Create(filepath.Join(dir, markerName))
	if err == nil {
		_, err = f.Write([]byte(evidence + "\n"))
		err = errors.Join(err, f.Close(), durable.SyncDir(dir))
	}
	if r, ok := loadOrigin(dir); ok && err == nil {
		r.Refused = true
		err = r.Save(dir)
	}
	return errors.Join(refusal(dir, evidence), err)
}

// CheckClone returns an error if the data directory dir is marked as a clone.
func CheckClone(dir string) error {
	evidence, err := os.ReadFile(filepath.Join(dir, markerName))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	return refusal(dir, strings.TrimSpace(string(evidence)))
}

func refusal(dir, evidence string) error {
	return fmt.Errorf("this data directory is a clone or is outdated: %s; to make it a separate cluster, give it a new cluster key and run: deucalion recover --clone %s; "+
		"if it is left over from a move, disable this node; if it is the real node, stop the other copy permanently and delete the file %s", evidence, dir, filepath.Join(dir, markerName))
}

// ForgetOrigin removes the marker and the record from a data directory that has a new cluster ID.
func ForgetOrigin(dir string) error {
	return errors.Join(durable.Remove(filepath.Join(dir, recordName)), durable.Remove(filepath.Join(dir, markerName)))
}
