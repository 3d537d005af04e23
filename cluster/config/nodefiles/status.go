// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package nodefiles

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// Status describes the files of a node.
type Status struct {
	// Generation is empty if the node has no manifest, as with the files of 0.7.0.
	Generation Generation `json:"generation,omitempty"`
	// Edited lists the files that are missing, unreadable, or not those of the generation.
	Edited []string `json:"edited,omitempty"`
	// RestartPending is set if the flags in ArgsFile have changed since the start.
	RestartPending bool `json:"restart_pending,omitempty"`
}

// Reporter reads the Status of this node on request. It implements prometheus.Collector. Safe for
// concurrent use.
type Reporter struct {
	dir          string
	startedFlags []string
}

// NewReporter must be called at startup. It returns nil if dir has no ArgsFile.
func NewReporter(dir string) *Reporter {
	flags, err := readFlags(dir)
	if err != nil {
		return nil
	}
	return &Reporter{dir, flags}
}

func readFlags(dir string) ([]string, error) {
	raw, err := os.ReadFile(filepath.Join(dir, ArgsFile))
	if err != nil {
		return nil, err
	}
	text, err := textfile.Decode(raw)
	return RunningFlags(strings.Split(string(text), "\n")), err
}

// Status returns the value of protocol.NodeFilesField.
func (r *Reporter) Status() Status {
	flags, err := readFlags(r.dir)
	s := Status{RestartPending: err == nil && !slices.Equal(flags, r.startedFlags)}
	text, err := os.ReadFile(filepath.Join(r.dir, ManifestFile))
	if errors.Is(err, fs.ErrNotExist) {
		return s
	}
	m, err := ParseManifest(text)
	if err != nil {
		s.Edited = []string{ManifestFile}
		return s
	}
	s.Generation = m.Generation
	for _, name := range slices.Sorted(maps.Keys(m.Files)) {
		content, err := os.ReadFile(filepath.Join(r.dir, name))
		if err != nil || Checksum(content) != m.Files[name] {
			s.Edited = append(s.Edited, name)
		}
	}
	return s
}

var (
	generationDesc = prometheus.NewDesc("deucalion_files_generation",
		"Number of the generation of this node's flags, users, keys and certificates, or 0 if they have none. It should be the same on all nodes.",
		[]string{"generation"}, nil)
	editedDesc = prometheus.NewDesc("deucalion_files_edited",
		"Number of this node's files that differ from their generation.", nil, nil)
	restartDesc = prometheus.NewDesc("deucalion_restart_pending",
		"Whether the flags in this node's deucalion.args have changed since its start.", nil, nil)
)

// Describe implements prometheus.Collector.
func (*Reporter) Describe(ch chan<- *prometheus.Desc) {
	ch <- generationDesc
	ch <- editedDesc
	ch <- restartDesc
}

// Collect implements prometheus.Collector. r may be nil.
func (r *Reporter) Collect(ch chan<- prometheus.Metric) {
	var s Status
	if r != nil {
		s = r.Status()
	}
	pending := 0.0
	if s.RestartPending {
		pending = 1
	}
	ch <- prometheus.MustNewConstMetric(generationDesc, prometheus.GaugeValue, float64(s.Generation.Number()), cmp.Or(string(s.Generation), "none"))
	ch <- prometheus.MustNewConstMetric(editedDesc, prometheus.GaugeValue, float64(len(s.Edited)))
	ch <- prometheus.MustNewConstMetric(restartDesc, prometheus.GaugeValue, pending)
}

// Warnings describes the differences between the files of the nodes, which are given by ID.
func Warnings(nodes map[string]Status) (warnings []string) {
	var generations, pending []string
	distinct := map[Generation]bool{}
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		s := nodes[id]
		distinct[s.Generation] = true
		generations = append(generations, id+": "+cmp.Or(string(s.Generation), "none"))
		if len(s.Edited) > 0 {
			warnings = append(warnings, fmt.Sprintf("these files of node %s were changed on its machine, or are unreadable: %s; "+
				"repeat any change that you need in the cluster directory, and run deucalion apply --force", id, strings.Join(s.Edited, ", ")))
		}
		if s.RestartPending {
			pending = append(pending, id)
		}
	}
	if len(distinct) > 1 {
		warnings = append(warnings, fmt.Sprintf("the nodes have different generations of their files (%s), "+
			"so their users, passwords, keys or flags may differ; run deucalion apply", strings.Join(generations, ", ")))
	}
	if len(pending) > 0 {
		warnings = append(warnings, fmt.Sprintf("a restart is pending on %s, whose flags have changed; run deucalion restart", strings.Join(pending, ", ")))
	}
	return warnings
}
