// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
)

// hostPlatform is the platform whose binaries run on this machine.
const hostPlatform = runtime.GOOS + "/" + runtime.GOARCH

// helpFiles returns the manual page and the shell completions of a package, by installed path. They
// come from a binary for this machine, because the packaged one may be for another platform.
func (r *release) helpFiles(format string) (map[string][]byte, error) {
	host, err := r.compile(hostPlatform)
	if err != nil {
		return nil, fmt.Errorf("compile for %s: %w", hostPlatform, err)
	}
	const manual = "/usr/share/man/man1/deucalion.1.gz"
	zshFolder := map[string]string{"deb": "vendor-completions", "rpm": "site-functions"}[format]
	files := map[string][]byte{}
	for path, args := range map[string][]string{
		manual: {"--help-man"},
		"/usr/share/bash-completion/completions/deucalion":    {"completion", "bash"},
		"/usr/share/zsh/" + zshFolder + "/_deucalion":         {"completion", "zsh"},
		"/usr/share/fish/vendor_completions.d/deucalion.fish": {"completion", "fish"},
	} {
		cmd := exec.Command(host.path, args...)
		cmd.Env, cmd.Stderr = []string{}, os.Stderr // The environment must not affect the output.
		files[path], err = cmd.Output()
		if err != nil {
			return nil, fmt.Errorf("generate %s: %w", path, err)
		}
	}
	files[manual], err = compress(files[manual])
	return files, err
}

// compress does the same as "gzip -9n", which Debian requires for manual pages.
func compress(data []byte) ([]byte, error) {
	var out bytes.Buffer
	gz, _ := gzip.NewWriterLevel(&out, gzip.BestCompression) // Cannot fail: the level is valid.
	_, err := gz.Write(data)
	err = errors.Join(err, gz.Close())
	return out.Bytes(), err
}
