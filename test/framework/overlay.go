// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package framework

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// patch changes a file of the standard library. It adds the file if old is empty.
type patch struct {
	file     string // Relative to GOROOT/src.
	old, new string
}

func (p patch) apply(path string) (string, error) {
	if p.old == "" {
		return p.new, nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	if strings.Count(string(text), p.old) != 1 {
		return "", fmt.Errorf("cannot patch %s: unexpected source in this Go version", p.file)
	}
	return strings.Replace(string(text), p.old, p.new, 1), nil
}

// overlay makes a go command see the patches, of which each file can have one. It puts its files in
// dir.
func overlay(ctx context.Context, cmd *exec.Cmd, dir string, patches ...patch) error {
	out, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return fmt.Errorf("go env GOROOT: %w", err)
	}
	// Go refuses overlays in the module cache, where it keeps a downloaded toolchain. So the build
	// reaches the toolchain through a link.
	root := filepath.Join(dir, "goroot")
	if err := os.Symlink(strings.TrimSpace(string(out)), root); err != nil {
		return err
	}
	cmd.Path = filepath.Join(root, "bin", "go")
	cmd.Env = append(cmd.Env, "GOROOT="+root, "GOTOOLCHAIN=local")

	replace := map[string]string{}
	for _, p := range patches {
		source := filepath.Join(root, "src", p.file)
		text, err := p.apply(source)
		if err != nil {
			return err
		}
		replace[source] = filepath.Join(dir, filepath.Base(p.file))
		if err := os.WriteFile(replace[source], []byte(text), 0o644); err != nil {
			return err
		}
	}
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	file := filepath.Join(dir, "overlay.json")
	cmd.Args = append(cmd.Args, "-overlay="+file)
	return os.WriteFile(file, b, 0o644)
}
