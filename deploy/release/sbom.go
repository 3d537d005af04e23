// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	cyclonedx "github.com/CycloneDX/cyclonedx-go"
	"github.com/CycloneDX/cyclonedx-gomod/pkg/generate/bin"
	"github.com/rs/zerolog"

	"github.com/deucaliondb/deucalion/deploy/release/licenses"
)

// sbom writes a software bill of materials in CycloneDX JSON format. The list of modules comes from
// the build information in the binary, and the licenses and UI libraries from the inventory.
func (r *release) sbom(t target) error {
	generator, err := bin.NewGenerator(t.path, bin.WithLogger(zerolog.Nop()), bin.WithIncludeStdlib(true),
		// A long package URL would include the platform of the build host.
		bin.WithVersionOverride("v"+r.version), bin.WithShortPURLS(true))
	if err != nil {
		return err
	}
	bom, err := generator.Generate()
	if err != nil {
		return fmt.Errorf("read the binary's modules: %w", err)
	}
	bom.Metadata.Timestamp = r.date.Format(time.RFC3339)
	if err := addInventory(bom, t.inventory); err != nil {
		return err
	}
	var out bytes.Buffer
	if err := cyclonedx.NewBOMEncoder(&out, cyclonedx.BOMFileFormatJSON).SetPretty(true).Encode(bom); err != nil {
		return fmt.Errorf("encode: %w", err)
	}
	return os.WriteFile(filepath.Join(r.out, fmt.Sprintf("deucalion-%s.%s-%s.cdx.json", r.version, t.os, t.arch)), out.Bytes(), 0o644)
}

// addInventory adds the license of each module to bom, and adds the UI libraries. It fails if the
// binary has a module that the inventory lacks, because the license files would then lack it too.
func addInventory(bom *cyclonedx.BOM, inventory licenses.Inventory) error {
	main := bom.Metadata.Component
	main.Licenses = licenseChoices([]string{"Apache-2.0"})
	modules := map[string][]string{}
	for _, m := range inventory.Modules {
		modules[m.Name] = m.Licenses
	}
	for i, c := range *bom.Components {
		if modules[c.Name] == nil {
			return fmt.Errorf("the binary links %s, whose license was not collected", c.Name)
		}
		(*bom.Components)[i].Licenses = licenseChoices(modules[c.Name])
	}
	var libraries []string
	for _, library := range inventory.Libraries {
		purl := "pkg:npm/" + strings.ReplaceAll(library.Name, "@", "%40") + "@" + library.Version
		libraries = append(libraries, purl)
		*bom.Components = append(*bom.Components, cyclonedx.Component{
			BOMRef: purl, PackageURL: purl, Type: cyclonedx.ComponentTypeLibrary, Scope: cyclonedx.ScopeRequired,
			Name: library.Name, Version: library.Version, Licenses: licenseChoices(library.Licenses),
		})
	}
	for _, d := range *bom.Dependencies {
		if d.Ref == main.BOMRef && d.Dependencies != nil {
			*d.Dependencies = append(*d.Dependencies, libraries...)
		}
	}
	return nil
}

// licenseChoices converts SPDX identifiers, or the single expression that an npm package declares.
func licenseChoices(ids []string) *cyclonedx.Licenses {
	var choices cyclonedx.Licenses
	for _, id := range ids {
		if strings.Contains(id, " ") {
			choices = append(choices, cyclonedx.LicenseChoice{Expression: id})
		} else {
			choices = append(choices, cyclonedx.LicenseChoice{License: &cyclonedx.License{ID: id}})
		}
	}
	return &choices
}
