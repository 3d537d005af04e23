// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
)

// nodeProgram is change.program for a node.
const nodeProgram = "deucalion"

// change compares one folder of the cluster directory with its copy on a machine. Its methods only
// decide, and contact nothing.
type change struct {
	machine string
	program string // nodeProgram, HAProxy or Nginx
	want    Folder
	have    installation
	// ownsAllFiles is set if the machine's files come from the directory, although no manifest lists them.
	ownsAllFiles bool
}

func (c change) isNode() bool { return c.program == nodeProgram }

func (c change) String() string {
	if c.isNode() {
		return c.machine
	}
	return c.machine + " (" + c.program + ")"
}

// isNew reports whether no run has finished on the machine, and the node has not been set up otherwise.
func (c change) isNew() bool {
	wasInterrupted := c.have.next.Generation != ""
	return c.isNode() && c.have.manifest.Generation == "" && (wasInterrupted || !c.have.isConfiguredNode())
}

// changed returns the files to copy. The flags go last, because they may name the others.
func (c change) changed() (names []string) {
	for _, name := range slices.Sorted(maps.Keys(c.want.Files)) {
		if c.have.checksums[name] != c.want.Manifest.Files[name] || c.have.misowned[name] {
			names = append(names, name)
		}
	}
	i := slices.Index(names, nodefiles.ArgsFile)
	if i >= 0 {
		names = append(slices.Delete(names, i, i+1), nodefiles.ArgsFile)
	}
	return names
}

// removed returns the files of earlier generations that the folder no longer has.
func (c change) removed() (names []string) {
	for _, name := range slices.Sorted(maps.Keys(c.have.checksums)) {
		wasInstalled := c.have.manifest.Files[name] != "" || c.have.next.Files[name] != ""
		if wasInstalled && c.want.Manifest.Files[name] == "" {
			names = append(names, name)
		}
	}
	return names
}

// edited returns the files that someone has changed on the machine, and that the change would replace.
func (c change) edited() []string {
	return slices.DeleteFunc(slices.Concat(c.changed(), c.removed()), func(name string) bool {
		sum, installed := c.have.checksums[name], c.have.manifest.Files[name]
		return installed == "" || slices.Contains([]string{"", installed, c.have.next.Files[name], c.want.Manifest.Files[name]}, sum)
	})
}

// foreign returns the files that the change would replace, although neither a run nor the
// distribution's package has put them there.
func (c change) foreign() []string {
	return slices.DeleteFunc(c.changed(), func(name string) bool {
		isOurs := c.ownsAllFiles || c.have.manifest.Files[name] != ""
		losesNothing := slices.Contains([]string{"", c.have.next.Files[name], c.want.Manifest.Files[name]}, c.have.checksums[name])
		// The package copies this file at its first installation, with only comments.
		isTemplate := name == nodefiles.ArgsFile && len(c.have.flags) == 0
		return isOurs || losesNothing || isTemplate || slices.Contains(c.have.packaged, name)
	})
}

// kept returns the files of which the machine keeps a copy, because they may exist nowhere else.
func (c change) kept() []string { return slices.Concat(c.edited(), c.foreign()) }

// changesFiles also reports true after an interrupted run, whose files may not be in use yet.
func (c change) changesFiles() bool {
	return len(c.changed()) > 0 || len(c.removed()) > 0 || c.have.next.Generation != ""
}

func (c change) changesManifest() bool {
	return c.have.manifest.Generation != c.want.Manifest.Generation || c.have.misowned[nodefiles.ManifestFile]
}

func (c change) wantedLines(name string) []string {
	return contentLines(c.want.Files[name].Content)
}

// needsRestart reports whether a running node depends on a flag that changes.
func (c change) needsRestart() bool {
	old, next := nodefiles.RunningFlags(c.have.flags), nodefiles.RunningFlags(c.wantedLines(nodefiles.ArgsFile))
	return c.isNode() && !c.isNew() && !slices.Equal(old, next)
}

func (c change) changesKey() bool {
	return len(c.have.keys) > 0 && !slices.Equal(c.have.keys, c.wantedLines(nodefiles.ClusterKeyFile))
}

// unknownGenerations returns the generations of the machine that the directory has never had.
func (c change) unknownGenerations(known []nodefiles.Generation) []nodefiles.Generation {
	return slices.DeleteFunc(c.have.generations(), func(g nodefiles.Generation) bool { return slices.Contains(known, g) })
}

// objection returns the reason that the change needs --force, or nil.
func (c change) objection(known []nodefiles.Generation) error {
	oldID, newID := nodeIDIn(c.have.flags), nodeIDIn(c.wantedLines(nodefiles.ArgsFile))
	unknown := c.unknownGenerations(known)
	switch {
	case oldID != "" && oldID != newID:
		return fmt.Errorf("the machine runs node %s, and would not start again as %s, because a node ID is permanent. "+
			"Go back to the old name with \"deucalion init DIR %[1]s --remove=%[3]s\", or remove the node from the cluster, "+
			"apply with --force, and run \"deucalion rebuild %[3]s\"", oldID, newID, c.machine)
	case c.have.corrupt:
		return errors.New("its " + nodefiles.ManifestFile + " is corrupt, so its files may be newer than this directory")
	case len(unknown) > 0 && unknown[0].Number() == 0:
		return errors.New("its files have no generation, and are not those that this directory last had. " +
			"They were edited, or come from another copy of the directory, or the machine has missed a change")
	case len(unknown) > 0:
		return fmt.Errorf("it has generation %s, which this directory has never had. "+
			"Use the copy of the directory that has it in operator/generations, or repeat that copy's changes here", unknown[0])
	case len(c.edited()) > 0:
		return fmt.Errorf("these files were edited on the machine: %s. Repeat the edits in the cluster directory if you need them", strings.Join(c.edited(), ", "))
	case len(c.foreign()) > 0:
		return c.foreignError()
	case c.changesKey() && !acceptEachOther(c.have.keys, c.wantedLines(nodefiles.ClusterKeyFile)):
		return errors.New("it has missed a step of the key rotation, so the nodes would reject each other. " +
			"Undo the last step in operator/cluster.key, and apply each step in turn")
	}
	return nil
}

func (c change) foreignError() error {
	remedy := "Move them away"
	if !c.isNode() {
		remedy = `If you manage this load balancer yourself, run "deucalion init DIR --balancer-program=none"`
	}
	return fmt.Errorf("these files in %s were not installed by this command, and would be replaced: %s. %s",
		directoryOf(c.program), strings.Join(c.foreign(), ", "), remedy)
}

// describe returns one line for each effect of the change.
func (c change) describe() (lines []string) {
	var added, replaced []string
	for _, name := range c.changed() {
		if c.have.checksums[name] == "" {
			added = append(added, name)
		} else {
			replaced = append(replaced, name)
		}
	}
	list := func(verb string, items []string) {
		if len(items) > 0 {
			lines = append(lines, verb+" "+strings.Join(items, ", "))
		}
	}
	list("add", added)
	list("replace", replaced)
	list("remove", c.removed())
	list("keep a copy of", c.kept())
	if c.have.isConfiguredNode() {
		flags := c.wantedLines(nodefiles.ArgsFile)
		list("drop the flags", without(c.have.flags, flags))
		list("set the flags", without(flags, c.have.flags))
	}
	return lines
}

func without(items, others []string) []string {
	return slices.DeleteFunc(slices.Clone(items), func(item string) bool { return slices.Contains(others, item) })
}

// archive returns the input of InstallFiles.
func (c change) archive() (*bytes.Buffer, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	err := w.WriteHeader(&tar.Header{Name: "files/", Typeflag: tar.TypeDir, Mode: 0o700})
	add := func(name string, f File) {
		err = errors.Join(err, w.WriteHeader(&tar.Header{Name: name, Mode: int64(f.Mode), Size: int64(len(f.Content))}))
		_, writeErr := w.Write(f.Content)
		err = errors.Join(err, writeErr)
	}
	for _, name := range c.changed() {
		add("files/"+name, c.want.Files[name])
	}
	for list, names := range map[string][]string{"changed": c.changed(), "removed": c.removed(), "kept": c.kept()} {
		add(list, File{Content: []byte(strings.Join(append(names, ""), "\n")), Mode: 0o600})
	}
	add("manifest", File{Content: c.want.Manifest.Encode(), Mode: 0o600})
	return &out, errors.Join(err, w.Close())
}
