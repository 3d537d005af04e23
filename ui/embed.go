// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package ui embeds and serves the web UI, whose TypeScript source is in the src directory. Running
// "npm ci && npm run build" in this directory writes the UI to embedded/dist, and the next Go build
// embeds it. A binary built without that step serves a placeholder page with build instructions.
//
// To work on the UI, start a node on port 9090, and run "npm run dev" in this directory.
package ui

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"html"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"
)

//go:embed all:embedded
var embedded embed.FS

// contentSecurityPolicy stops the browser from contacting other hosts and from running foreign
// scripts. It allows inline styles because the expression editor generates style sheets at run
// time.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'self'"

// Options holds the server settings that are inserted into the UI's HTML.
type Options struct {
	Title    string // Title of the browser tab.
	Consoles string // Path of the console templates' index page, or empty if there is none.
}

// Page serves the web UI. All its URLs are relative, so it works under any path prefix.
type Page struct {
	index  *file
	assets map[string]*file
}

// New returns a Page that serves the embedded UI, or the placeholder if the UI was not built.
func New(o Options) *Page { return newPage(embedded, o) }

func newPage(files fs.FS, o Options) *Page {
	p := &Page{assets: map[string]*file{}}
	index, err := fs.ReadFile(files, "embedded/dist/index.html")
	if err != nil {
		// Cannot fail: the file is always embedded.
		index, _ = fs.ReadFile(files, "embedded/unbuilt.html")
	}
	fill := strings.NewReplacer("TITLE_PLACEHOLDER", html.EscapeString(o.Title), "CONSOLES_PLACEHOLDER", html.EscapeString(o.Consoles))
	p.index = newFile("index.html", []byte(fill.Replace(string(index))))
	names, _ := fs.Glob(files, "embedded/dist/assets/*") // Cannot fail: the pattern is valid.
	for _, name := range names {
		if text, err := fs.ReadFile(files, name); err == nil {
			p.assets[path.Base(name)] = newFile(name, text)
		}
	}
	return p
}

// Index serves the UI's HTML document. It is the same for all paths, because routing happens in the
// browser.
func (p *Page) Index(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-cache")
	p.index.serve(w, r)
}

// Asset serves the static file named by the path value "file". File names contain a content hash,
// so clients may cache them indefinitely.
func (p *Page) Asset(w http.ResponseWriter, r *http.Request) {
	f, ok := p.assets[r.PathValue("file")]
	if !ok {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	f.serve(w, r)
}

// mediaTypes maps file extensions to content types. Package mime is not used because its results
// depend on the host.
var mediaTypes = map[string]string{
	".css":  "text/css; charset=utf-8",
	".html": "text/html; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".svg":  "image/svg+xml",
}

// file is a static file held in memory. It is compressed on the first request that accepts gzip.
type file struct {
	text       []byte
	mediaType  string
	tag        string
	compressed func() []byte
}

func newFile(name string, text []byte) *file {
	sum := sha256.Sum256(text)
	f := &file{text: text, mediaType: mediaTypes[path.Ext(name)], tag: hex.EncodeToString(sum[:12])}
	f.compressed = sync.OnceValue(func() []byte {
		var b bytes.Buffer
		// Cannot fail: the level is valid, and writes to a bytes.Buffer always succeed.
		z, _ := gzip.NewWriterLevel(&b, gzip.BestCompression)
		_, _ = z.Write(text)
		_ = z.Close()
		return b.Bytes()
	})
	return f
}

func (f *file) serve(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Type", f.mediaType)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Vary", "Accept-Encoding")
	text, tag := f.text, f.tag
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		h.Set("Content-Encoding", "gzip")
		text, tag = f.compressed(), tag+"-gzip"
	}
	h.Set("ETag", `"`+tag+`"`)
	if r.Header.Get("If-None-Match") == `"`+tag+`"` {
		h.Del("Content-Encoding")
		w.WriteHeader(http.StatusNotModified)
		return
	}
	if r.Method != http.MethodHead {
		_, _ = w.Write(text) // An error means that the client has disconnected.
	}
}
