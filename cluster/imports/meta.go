// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/prometheus/prometheus/model/labels"
)

// Meta describes a block that Prometheus or Thanos has written.
type Meta struct {
	ULID             string
	MinTime, MaxTime int64
	Stats            struct{ NumSamples uint64 }
	Compaction       struct{ Sources []string }
	Thanos           struct {
		Labels     map[string]string
		Downsample struct{ Resolution int64 }
	}

	// The following fields are not from its meta.json.
	Dir   string `json:"-"`
	Bytes int64  `json:"-"` // The size of the block's files.
	// FromFile reports that the block was made of a file of samples, and not by a server.
	FromFile bool `json:"-"`
}

// ReadMeta describes the block in dir. It ignores errors, because the import reports them when it
// reads the block.
func ReadMeta(dir string) (m Meta) {
	text, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err != nil || json.Unmarshal(text, &m) != nil {
		m = Meta{}
	}
	m.Dir = dir
	files, _ := BlockFiles(dir)
	for _, name := range files {
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil {
			m.Bytes += info.Size()
		}
	}
	return m
}

func (m Meta) isDownsampled() bool { return m.Thanos.Downsample.Resolution > 0 }

// labels returns the block's Thanos external labels, except for those that match the cluster's own.
func (m Meta) labels(own labels.Labels) labels.Labels {
	own.Range(func(l labels.Label) {
		if m.Thanos.Labels[l.Name] == l.Value {
			delete(m.Thanos.Labels, l.Name)
		}
	})
	return labels.FromMap(m.Thanos.Labels)
}
