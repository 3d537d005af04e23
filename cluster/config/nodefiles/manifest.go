// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package nodefiles describes the files that "deucalion init" writes for each machine: flags,
// users, keys and certificates. They stay outside the Raft log, because logins must work without a
// quorum and on a new node.
//
// Each change of the cluster directory is a generation, and each machine gets a Manifest with it. A
// node compares its files with the manifest, so a difference shows however they were copied.
package nodefiles

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// NodeDir is the directory of a node's files on its machine.
const NodeDir = "/etc/deucalion"

// The names of the files in NodeDir that other packages depend on.
const (
	ManifestFile        = "deucalion.generation"
	ArgsFile            = "deucalion.args"
	ClusterKeyFile      = "cluster.key"
	CAFile              = "ca.pem"
	MonitorPasswordFile = "monitor.password"
	TargetsFile         = "nodes.yml"
)

// IsForMonitoring reports whether path is one of the files with which the nodes scrape each other.
// The pushed configuration names them by absolute paths, so that a rollback or a restore cannot
// bring back old ones.
func IsForMonitoring(path string) bool {
	name, inDir := strings.CutPrefix(path, NodeDir+"/")
	return inDir && slices.Contains([]string{CAFile, MonitorPasswordFile, TargetsFile}, name)
}

// Generation identifies one state of a cluster directory, as in 7-k3vq2m5a. The number orders the
// generations of one directory. The rest is random, because two copies reach the same number.
type Generation string

var generationSyntax = regexp.MustCompile(`^[0-9]{1,9}-[a-z0-9]+$`)

// NewGeneration returns a generation whose number follows those of all predecessors.
func NewGeneration(predecessors []Generation) Generation {
	number := 0
	for _, g := range predecessors {
		number = max(number, g.Number())
	}
	return Generation(fmt.Sprintf("%d-%s", number+1, strings.ToLower(rand.Text()[:8])))
}

// Number returns the number of g, or 0 if it has none.
func (g Generation) Number() int {
	prefix, _, _ := strings.Cut(string(g), "-")
	number, _ := strconv.Atoi(prefix)
	return number
}

// Manifest lists the files of one machine.
type Manifest struct {
	Generation Generation `json:"generation"`
	// Files maps each path, relative to the manifest, to its Checksum.
	Files map[string]string `json:"files"`
}

// Checksum returns the SHA-256 of content, as sha256sum prints it.
func Checksum(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

// ParseManifest is the inverse of Manifest.Encode.
func ParseManifest(text []byte) (Manifest, error) {
	var m Manifest
	if err := json.Unmarshal(text, &m); err != nil {
		return Manifest{}, err
	}
	if !generationSyntax.MatchString(string(m.Generation)) {
		return Manifest{}, errors.New("it has no valid generation")
	}
	for name := range m.Files {
		if !fs.ValidPath(name) || strings.ContainsAny(name, "\n\r") {
			return Manifest{}, fmt.Errorf("it has the invalid file name %q", name)
		}
	}
	return m, nil
}

// Encode returns the contents of ManifestFile.
func (m Manifest) Encode() []byte {
	text, _ := json.MarshalIndent(m, "", "  ") // Strings cannot fail.
	return append(text, '\n')
}

// RunningFlags returns the lines of ArgsFile that a running member of a cluster depends on.
func RunningFlags(lines []string) (flags []string) {
	for _, line := range lines {
		line = strings.TrimSpace(line)
		isForJoining := strings.HasPrefix(line, "--cluster.peer=") || strings.HasPrefix(line, "--cluster.bootstrap-expect=")
		if line != "" && line[0] != '#' && !isForJoining {
			flags = append(flags, line)
		}
	}
	return flags
}
