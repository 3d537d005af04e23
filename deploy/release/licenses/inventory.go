// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package licenses

import (
	_ "embed"
	"errors"
	"slices"
)

// BuildTags are the build tags of a released binary.
const BuildTags = "disable_grpc_modules"

// Inventory lists the third-party components of an artifact.
type Inventory struct {
	Modules   []Component // Linked Go modules, and the standard library.
	Libraries []Component // npm packages in the web UI.
	Data      []Component // Files beside the binary.
}

// Collect returns the inventory of the binary that the source tree at root builds for a platform.
// It fails if a component has a license that the policy does not accept.
func Collect(root, goos, arch string) (Inventory, error) {
	env := []string{"GOOS=" + goos, "GOARCH=" + arch, "CGO_ENABLED=0"}
	packages, err := listPackages(root, env, "-tags="+BuildTags, "./cmd/deucalion")
	if err != nil {
		return Inventory{}, err
	}
	modules, err := goComponents(packages)
	if err != nil {
		return Inventory{}, err
	}
	std, err := standardLibrary(root)
	if err != nil {
		return Inventory{}, err
	}
	libraries, err := bundledLibraries(root)
	if err != nil {
		return Inventory{}, err
	}
	inventory := Inventory{Modules: append(modules, std), Libraries: libraries}
	var errs []error
	for _, components := range [][]Component{inventory.Modules, inventory.Libraries} {
		for i, c := range components {
			errs = append(errs, exceptions.check(c))
			components[i] = exceptions.resolve(c)
		}
	}
	return inventory, errors.Join(errs...)
}

//go:embed MPL-2.0.txt
var mplText string

// WithCABundle returns the inventory of an image, which also holds this machine's CA certificates.
// Linux distributions generate them from a file of Mozilla's.
func (inventory Inventory) WithCABundle() Inventory {
	bundle := Component{
		Name:     "ca-certificates",
		Source:   "https://hg.mozilla.org/projects/nss/file/tip/lib/ckfw/builtins/certdata.txt",
		Licenses: []string{"MPL-2.0"},
		Files:    []File{{Name: "LICENSE", Text: mplText}},
	}
	// Only Debian's packages have a known location for each version.
	const query = `. /etc/os-release && [ "$ID" = debian ] && dpkg-query --show --showformat='${Version}' ca-certificates`
	version, err := output("/", nil, "sh", "-c", query)
	if err == nil && len(version) > 0 {
		bundle.Version = string(version)
		bundle.Source = "https://snapshot.debian.org/package/ca-certificates/" + bundle.Version + "/"
	}
	inventory.Data = append(slices.Clone(inventory.Data), bundle)
	return inventory
}
