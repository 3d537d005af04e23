// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"time"

	cyclonedx "github.com/CycloneDX/cyclonedx-go"
	"github.com/CycloneDX/cyclonedx-gomod/pkg/generate/bin"
	"github.com/rs/zerolog"
)

// sbom writes a software bill of materials in CycloneDX JSON format. The list of modules comes from
// the build information in the binary.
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
	var out bytes.Buffer
	if err := cyclonedx.NewBOMEncoder(&out, cyclonedx.BOMFileFormatJSON).SetPretty(true).Encode(bom); err != nil {
		return fmt.Errorf("encode: %w", err)
	}
	return os.WriteFile(filepath.Join(r.out, fmt.Sprintf("deucalion-%s.%s-%s.cdx.json", r.version, t.os, t.arch)), out.Bytes(), 0o644)
}
