// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package licenses

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// StandardLibrary is the name of the component for Go's runtime and standard library.
const StandardLibrary = "std"

// ownModule is the path of the root module, and the prefix of the repository's other modules.
const ownModule = "github.com/deucaliondb/deucalion"

// goPackage is the part of the output of "go list" that locates a package and its module.
type goPackage struct {
	ImportPath, Dir string
	Module          *goModule
	Error           *struct{ Err string }
}

type goModule struct {
	Path, Version, Dir string
	Main               bool
	Replace            *goModule
}

// listPackages returns the packages that args select in dir, and all their dependencies. It
// downloads missing modules.
func listPackages(dir string, env []string, args ...string) ([]goPackage, error) {
	command := append([]string{"go", "list", "-e", "-deps", "-json=ImportPath,Dir,Module,Error"}, args...)
	out, err := output(dir, env, command...)
	if err != nil {
		return nil, err
	}
	var packages []goPackage
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p goPackage
		if err := decoder.Decode(&p); err != nil {
			return nil, fmt.Errorf("decode the package list of %s: %w", dir, err)
		}
		// An error matters only if the package was not found. For example, it is also an error to
		// import a program, which is how some modules pin one.
		if p.Error != nil && p.Dir == "" {
			return nil, fmt.Errorf("find package %s for %s: %s", p.ImportPath, dir, p.Error.Err)
		}
		packages = append(packages, p)
	}
	return packages, nil
}

// goComponents returns the third-party modules of packages. Each has the legal files from the
// directories of its packages and from their parents, so code that is not compiled does not count.
func goComponents(packages []goPackage) ([]Component, error) {
	directories := map[goModule]map[string]bool{}
	for _, p := range packages {
		if p.Module == nil || p.Module.Main || strings.HasPrefix(p.Module.Path+"/", ownModule+"/") {
			continue
		}
		m := *p.Module
		if m.Replace != nil {
			m = *m.Replace
		}
		if directories[m] == nil {
			directories[m] = map[string]bool{m.Dir: true}
		}
		for dir := p.Dir; len(dir) > len(m.Dir); dir = filepath.Dir(dir) {
			directories[m][dir] = true
		}
	}
	var components []Component
	for m, dirs := range directories {
		files, err := readLegalFiles(m.Dir, slices.Sorted(maps.Keys(dirs)))
		if err != nil {
			return nil, fmt.Errorf("read the licenses of %s: %w", m.Path, err)
		}
		components = append(components, Component{
			Name: m.Path, Version: m.Version, Source: m.source(), Licenses: classify(files), Files: files,
		})
	}
	sortComponents(components)
	return components, nil
}

// source returns the URL of the module's source archive, which outlives the module's repository. A
// module that is replaced by a directory has none.
func (m goModule) source() string {
	path, pathErr := module.EscapePath(m.Path)
	version, versionErr := module.EscapeVersion(m.Version)
	if pathErr != nil || versionErr != nil {
		return ""
	}
	return "https://proxy.golang.org/" + path + "/@v/" + version + ".zip"
}

// readLegalFiles reads the licenses and notices in dirs, and names them relative to root.
func readLegalFiles(root string, dirs []string) ([]File, error) {
	var files []File
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, entry := range entries {
			if entry.IsDir() || !isLegalFile(entry.Name()) {
				continue
			}
			name := filepath.Join(dir, entry.Name())
			text, err := os.ReadFile(name)
			if err != nil {
				return nil, err
			}
			files = append(files, File{Name: filepath.ToSlash(name[len(root)+1:]), Text: string(text)})
		}
	}
	return files, nil
}

// standardLibrary describes the Go toolchain that builds the module in dir. The modules that are
// vendored in the standard library have the same license text.
func standardLibrary(dir string) (Component, error) {
	out, err := output(dir, nil, "go", "env", "GOROOT", "GOVERSION")
	if err != nil {
		return Component{}, err
	}
	goroot, version, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	// Some distributions move the license out of GOROOT.
	for _, root := range []string{goroot, filepath.Join(goroot, "src/vendor/golang.org/x/net")} {
		files, err := readLegalFiles(root, []string{root})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return Component{}, err
		}
		if slices.ContainsFunc(files, func(f File) bool { return isLicense(f.Name) }) {
			source := "https://go.dev/dl/" + version + ".src.tar.gz"
			return Component{Name: StandardLibrary, Version: version, Source: source, Licenses: classify(files), Files: files}, nil
		}
	}
	return Component{}, fmt.Errorf("%s has no LICENSE file: use a Go toolchain from https://go.dev/dl", goroot)
}
