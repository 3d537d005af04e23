// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// generationsFile lists the generations that the directory has had, the current one last.
const generationsFile = operatorDir + "/generations"

// The programs that can serve as the load balancer. The first two have a folder in the balancer's
// directory. NoProgram means that the operator sets up the balancer.
const (
	HAProxy   = "haproxy"
	Nginx     = "nginx"
	NoProgram = "none"
)

// Folder holds the files for one directory of a machine.
type Folder struct {
	Manifest nodefiles.Manifest
	Files    map[string]File
}

// File is a file of a Folder.
type File struct {
	Content []byte
	Mode    fs.FileMode
}

// folders returns the names of the folders that go to the machines of r.
func (p *plan) folders(r record) []string {
	names := slices.Clone(r.Nodes)
	for _, program := range []string{HAProxy, Nginx} {
		name := path.Join(r.Balancer, program)
		if r.Balancer != "" && exists(p.path(name)) {
			names = append(names, name)
		}
	}
	return names
}

// readFolder returns the files in a folder, including those that the operator has put there, and the
// generation that its manifest records. The result has that generation only if the files match it.
func (p *plan) readFolder(name string) (f Folder, recorded nodefiles.Generation, _ error) {
	f = Folder{nodefiles.Manifest{Files: map[string]string{}}, map[string]File{}}
	dir := os.DirFS(p.path(name))
	isNode := !strings.Contains(name, "/")
	err := fs.WalkDir(dir, ".", func(file string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case isNode && e.IsDir() && (file == HAProxy || file == Nginx):
			return fs.SkipDir
		case e.IsDir(), file == nodefiles.ManifestFile, e.Name() == ".DS_Store", strings.HasSuffix(file, durable.TmpSuffix):
			return nil
		case strings.ContainsAny(file, "\n\r\\"):
			return fmt.Errorf("rename %q, because its name has a line break or a backslash", file)
		}
		info, err := fs.Stat(dir, file)
		if err != nil {
			return err
		}
		content, err := fs.ReadFile(dir, file)
		f.Files[file], f.Manifest.Files[file] = File{content, info.Mode() & plainMode}, nodefiles.Checksum(content)
		return err
	})
	if err != nil {
		return f, "", fmt.Errorf("%s: %w", p.path(name), err)
	}
	text, _, _ := p.read(path.Join(name, nodefiles.ManifestFile))
	old, _ := nodefiles.ParseManifest(text) // A missing or corrupt manifest is replaced.
	if maps.Equal(old.Files, f.Manifest.Files) {
		f.Manifest.Generation = old.Generation
	}
	return f, old.Generation, nil
}

// recordPredecessors must precede any change of the machines' files, because it derives the
// generations of 0.7.0 from them.
func (p *plan) recordPredecessors() error {
	text, _, err := p.read(generationsFile)
	if err != nil {
		return err
	}
	for _, line := range contentLines(text) {
		p.result.Generations = append(p.result.Generations, nodefiles.Generation(line))
	}
	found := slices.Clone(p.options.Supersede)
	for _, node := range p.before.Nodes {
		if !exists(p.path(path.Join(node, argsFile))) {
			continue
		}
		f, recorded, err := p.readFolder(node)
		if err != nil {
			return err
		}
		if recorded == "" {
			recorded = ImpliedGeneration(f.Manifest.Files)
		}
		found = append(found, recorded)
	}
	return p.addGenerations(found...)
}

func (p *plan) addGenerations(generations ...nodefiles.Generation) error {
	known := len(p.result.Generations)
	for _, g := range generations {
		if !slices.Contains(p.result.Generations, g) {
			p.result.Generations = append(p.result.Generations, g)
		}
	}
	if len(p.result.Generations) == known {
		return nil
	}
	text := "# The generations that this directory has had. \"deucalion apply\" replaces no others on a machine.\n"
	for _, g := range p.result.Generations {
		text += string(g) + "\n"
	}
	return p.writeFile(file{generationsFile, []byte(text), plainMode}, durable.ReplaceSecret)
}

// writeManifests begins a new generation, unless all folders still have the current one.
func (p *plan) writeManifests() error {
	r := &p.result
	if len(r.Generations) > 0 {
		r.Generation = r.Generations[len(r.Generations)-1]
	}
	r.Folders = map[string]Folder{}
	isCurrent := r.Generation != ""
	for _, name := range p.folders(p.cluster) {
		f, _, err := p.readFolder(name)
		if err != nil {
			return err
		}
		r.Folders[name] = f
		isCurrent = isCurrent && f.Manifest.Generation == r.Generation
	}
	if isCurrent {
		return nil
	}
	r.Generation = nodefiles.NewGeneration(r.Generations)
	if err := p.addGenerations(r.Generation); err != nil {
		return err
	}
	for name, f := range r.Folders {
		f.Manifest.Generation = r.Generation
		r.Folders[name] = f
		// The checksums would help to guess a weak password.
		manifest := file{path.Join(name, nodefiles.ManifestFile), f.Manifest.Encode(), secretMode}
		if err := p.writeFile(manifest, durable.ReplaceSecret); err != nil {
			return err
		}
	}
	return nil
}
