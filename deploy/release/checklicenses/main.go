// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Command checklicenses checks the licenses of all dependencies in the repository, for "make lint".
// With --image, it writes the license files of the container image instead. It is separate from the
// release command so that an image build does not compile the packaging libraries.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"github.com/deucaliondb/deucalion/deploy/release/licenses"
)

func main() {
	root := flag.String("root", "../..", "root of the source tree")
	image := flag.String("image", "", "directory for the license files of the container image")
	arch := flag.String("arch", runtime.GOARCH, "architecture of the container image")
	flag.Parse()
	var err error
	if *image == "" {
		err = check(*root)
	} else {
		err = writeImageFiles(*root, *arch, *image)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func check(root string) error {
	count, err := licenses.CheckRepository(root)
	if err != nil && count > 0 {
		return fmt.Errorf("%w\nReplace the dependency, or see deploy/release/licenses/exceptions.go", err)
	}
	if err != nil {
		return err
	}
	fmt.Printf("The licenses of all %d dependencies are accepted.\n", count)
	return nil
}

func writeImageFiles(root, arch, dir string) error {
	inventory, err := licenses.Collect(root, "linux", arch)
	if err != nil {
		return err
	}
	documents, err := inventory.WithCABundle().Documents(root)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, document := range documents {
		if err := os.WriteFile(filepath.Join(dir, document.Name), []byte(document.Text), 0o644); err != nil {
			return err
		}
	}
	return nil
}
