// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/textfile"
)

const (
	secretMode fs.FileMode = 0o600
	plainMode  fs.FileMode = 0o640
	publicMode fs.FileMode = 0o644
)

// plan collects the files of one run. Their names are relative to dir.
type plan struct {
	dir             string
	options         Options
	before, cluster record

	trusted []byte              // The contents of ca.pem.
	pairs   map[string]*keyPair // By machine.
	// passwords maps each user to its password.
	passwords map[string]string
	// extra holds the operator's flags, and extraText their file.
	extra     []string
	extraText []byte
	// prefix is the path under which the nodes serve, such as /prometheus, or "".
	prefix string

	originals, derived []file
	secrets            []string // Originals that only their owner may read.
	result             Result
}

type file struct {
	name    string
	content []byte
	mode    fs.FileMode
}

func (p *plan) path(name string) string { return filepath.Join(p.dir, name) }

func (p *plan) notef(format string, args ...any) {
	p.result.Notes = append(p.result.Notes, fmt.Sprintf(format, args...))
}

func exists(name string) bool {
	_, err := os.Lstat(name)
	return err == nil
}

// readText returns a file as UTF-8 with LF line endings, however an editor has saved it.
func readText(name string) ([]byte, error) {
	raw, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	text, err := textfile.DecodePlain(raw)
	if err == nil {
		err = textfile.CheckUTF8([]byte(text))
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return []byte(text), nil
}

// contentLines returns the trimmed lines that are neither blank nor comments.
func contentLines(text []byte) (lines []string) {
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	return lines
}

// read is like readText, but reports a missing file in found. A broken symbolic link is an error.
func (p *plan) read(name string) (text []byte, found bool, err error) {
	text, err = readText(p.path(name))
	if errors.Is(err, fs.ErrNotExist) && !exists(p.path(name)) {
		return nil, false, nil
	}
	return text, err == nil, err
}

// create plans an original, which must not exist.
func (p *plan) create(name string, content []byte, mode fs.FileMode) {
	p.originals = append(p.originals, file{name, content, mode})
}

// original returns the contents of an original. If the file is missing, it is created with the
// given contents for a new cluster, and is otherwise reported as lost, with the remedy.
func (p *plan) original(name, initial string, mode fs.FileMode, remedy string) ([]byte, error) {
	text, found, err := p.read(name)
	if err != nil || found {
		return text, err
	}
	if !p.result.Created {
		return nil, fmt.Errorf("%s is missing; %s", p.path(name), remedy)
	}
	p.create(name, []byte(initial), mode)
	return []byte(initial), nil
}

// put plans a file that replaces any existing one.
func (p *plan) put(name string, content []byte, mode fs.FileMode) {
	p.derived = append(p.derived, file{name, content, mode})
}

func (p *plan) putOnNodes(name string, content []byte, mode fs.FileMode) {
	for _, node := range p.cluster.Nodes {
		p.put(path.Join(node, name), content, mode)
	}
}

var errEdited = errors.New("was edited by hand, and has to be updated")

// generate plans a file in a format that has # comments. Its first line has a checksum of the rest,
// so that later runs can tell an edited file, which they never replace, from an outdated one.
func (p *plan) generate(name, body string, mode fs.FileMode) error {
	old, _, err := p.read(name)
	if err != nil {
		return err
	}
	oldHeader, oldBody, _ := strings.Cut(string(old), "\n")
	switch {
	case len(old) == 0, oldHeader == header(oldBody), oldBody == body:
		p.put(name, []byte(header(body)+"\n"+body), mode)
	case oldHeader == header(body):
		p.notef("%s was edited by hand, and is left as it is.", name)
	default:
		return fmt.Errorf("%s %w; move it away, and run the command again; flags belong in %s, and users in %s",
			p.path(name), errEdited, extraArgsFile, rolesFile)
	}
	return nil
}

const headerStart = `# Written by "deucalion init", which stops updating the file if you edit it. Checksum `

func header(body string) string { return headerStart + checksum([]byte(body)) }

// isEdited reports whether a file lacks the header that generate would give it.
func isEdited(text []byte) bool {
	first, body, _ := strings.Cut(string(text), "\n")
	return first != header(body)
}

func checksum(content []byte) string {
	sum := sha256.Sum256(content)
	return fmt.Sprintf("%x", sum[:6])
}

// lock excludes concurrent runs in an existing directory. In a new one, the second run fails when
// it creates the first original.
func lock(dir string) (unlock func(), err error) {
	f, err := os.Open(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return func() {}, nil
	}
	if err != nil {
		return nil, err
	}
	unlock = func() { _ = f.Close() }
	// Other errors mean that the file system has no locks.
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		unlock()
		return nil, fmt.Errorf("another \"deucalion init\" is writing %s; try again when it has finished", dir)
	}
	return unlock, nil
}

// write carries out the plan, in the order that the package comment explains.
func (p *plan) write() error {
	recorded, err := json.MarshalIndent(p.cluster, "", "  ")
	if err != nil {
		return err
	}
	if err := durable.MkdirAll(p.dir, 0o700); err != nil {
		return err
	}
	for _, f := range p.originals {
		if err := p.writeFile(f, durable.CreateSecret); err != nil {
			return err
		}
	}
	for _, name := range p.secrets {
		if err := restrict(p.path(name)); err != nil {
			return err
		}
	}
	if err := p.recordPredecessors(); err != nil {
		return err
	}
	for _, f := range slices.Concat([]file{{recordFile, append(recorded, '\n'), plainMode}}, p.derived) {
		old, err := os.ReadFile(p.path(f.name))
		if err == nil && bytes.Equal(old, f.content) {
			err = os.Chmod(p.path(f.name), f.mode)
		} else {
			err = p.writeFile(f, durable.ReplaceSecret)
		}
		if err != nil {
			return fmt.Errorf("%w; run the command again", err)
		}
	}
	if err := p.writeManifests(); err != nil {
		return err
	}
	slices.Sort(p.result.Changed)
	p.result.Changed = slices.Compact(p.result.Changed)
	return nil
}

// restrict takes all permissions from the group and from others.
func restrict(name string) error {
	info, err := os.Stat(name)
	if err != nil || info.Mode()&0o077 == 0 {
		return err
	}
	return os.Chmod(name, info.Mode()&secretMode)
}

func (p *plan) writeFile(f file, write func(name string, content []byte) error) error {
	if err := p.makeDir(path.Dir(f.name)); err != nil {
		return err
	}
	if err := write(p.path(f.name), f.content); err != nil {
		return err
	}
	top, _, _ := strings.Cut(f.name, "/")
	p.result.Changed = append(p.result.Changed, top)
	p.result.Push = p.result.Push || strings.HasPrefix(f.name, configDir)
	p.result.EnvChanged = p.result.EnvChanged || f.name == envFile
	return os.Chmod(p.path(f.name), f.mode)
}

// makeDir creates a directory with a mode that does not depend on the umask, because tar gives that
// mode to /etc/deucalion, /etc/haproxy or /etc/nginx.
func (p *plan) makeDir(name string) error {
	if exists(p.path(name)) {
		return nil
	}
	mode := fs.FileMode(0o755)
	switch parent := path.Dir(name); {
	case name == operatorDir:
		mode = 0o700
	case parent == ".":
		mode = 0o750
	default:
		if err := p.makeDir(parent); err != nil {
			return err
		}
	}
	if err := durable.MkdirAll(p.path(name), mode); err != nil {
		return err
	}
	return os.Chmod(p.path(name), mode)
}
