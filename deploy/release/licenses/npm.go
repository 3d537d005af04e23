// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package licenses

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// bundledLibraries returns the npm packages in the built web UI, which ui/vite.config.ts records.
// It returns none if the UI was not built, because the binary then embeds only a placeholder.
func bundledLibraries(root string) ([]Component, error) {
	dist := filepath.Join(root, "ui/embedded/dist")
	if _, err := os.Stat(dist); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var packages []struct {
		Name, Version, License string
		Files                  []File
	}
	if err := readJSON(filepath.Join(dist, "licenses.json"), &packages); err != nil {
		return nil, fmt.Errorf(`%w; rebuild the web UI with "npm run build" in ui`, err)
	}
	var components []Component
	for _, p := range packages {
		if !slices.ContainsFunc(p.Files, func(f File) bool { return isLicense(f.Name) }) {
			return nil, fmt.Errorf("the web UI bundles %s, which has no license file", p.Name)
		}
		components = append(components, Component{
			Name: p.Name, Version: p.Version, Licenses: []string{cmp.Or(p.License, unknown)}, Files: p.Files,
			Source: fmt.Sprintf("https://registry.npmjs.org/%s/-/%s-%s.tgz", p.Name, path.Base(p.Name), p.Version),
		})
	}
	sortComponents(components)
	return components, nil
}

// lockedPackages returns the packages in a package-lock.json with the licenses that they declare.
// It includes the packages for other platforms, and needs none of them to be installed.
func lockedPackages(name string) ([]Component, error) {
	var lock struct {
		Packages map[string]struct{ Version, License string }
	}
	if err := readJSON(name, &lock); err != nil {
		return nil, err
	}
	if len(lock.Packages) == 0 {
		return nil, fmt.Errorf("%s lists no packages: regenerate it with npm 7 or newer", name)
	}
	const folder = "node_modules/"
	var components []Component
	for location, p := range lock.Packages {
		i := strings.LastIndex(location, folder)
		if i < 0 { // The project itself.
			continue
		}
		components = append(components, Component{
			Name: location[i+len(folder):], Version: p.Version, Licenses: []string{cmp.Or(p.License, unknown)},
		})
	}
	sortComponents(components)
	return components, nil
}

func readJSON(name string, v any) error {
	data, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, v); err != nil {
		return fmt.Errorf("decode %s: %w", name, err)
	}
	return nil
}
