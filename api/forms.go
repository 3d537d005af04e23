// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strings"

	"github.com/deucaliondb/deucalion/api/httpapi"
)

// maxFormMemory is the size above which the files of a form, which no handler reads, go to disk.
const maxFormMemory = 1 << 20

// parseForms parses the parameters in the URL and the form body before any handler runs, and
// rejects oversized or malformed requests. Prometheus's handlers would ignore a parameter that they
// cannot parse, and so might return all series instead of the selected ones.
//
// It also removes the temporary files of multipart forms. net/http does this only for the original
// request, and handlers see copies of it.
func (a *API) parseForms(next http.Handler) http.Handler {
	prefix := a.site.prefix()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer a.removeFiles(r)
		if err := readForm(w, r, strings.TrimPrefix(r.URL.Path, prefix)); err != nil {
			httpapi.RespondError(w, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// readForm applies the limits of path to r, and fills r.Form.
func readForm(w http.ResponseWriter, r *http.Request, path string) error {
	rule := bodyRuleOf(path)
	if rule.maxBytes != ownLimit {
		if err := httpapi.LimitBody(w, r, rule.maxBytes); err != nil {
			return err
		}
	}
	if rule.raw {
		r.Form = r.URL.Query()
		r.PostForm = url.Values{} // Keep ParseForm from reading the body.
		return nil
	}
	typ, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	switch {
	case err == nil && typ == "multipart/form-data":
		err = r.ParseMultipartForm(maxFormMemory)
	case !strings.HasPrefix(path, "/api/") && path != "/federate":
		return readRest(r) // Web pages parse their own URL parameters.
	case r.Method == http.MethodDelete:
		// net/http parses form bodies only for POST, PUT and PATCH.
		post := *r
		post.Method = http.MethodPost
		err = post.ParseForm()
		r.Form, r.PostForm = post.Form, post.PostForm
	default:
		err = r.ParseForm()
	}
	if err != nil {
		return httpapi.BodyError(fmt.Errorf("error parsing form values: %w", err))
	}
	if err := readRest(r); err != nil {
		return err
	}
	return rule.checkParams(r.Form)
}

// readRest reads the body to its end, because only then does net/http cancel the context of a
// request whose client has left. The handler can still read it: only the routes that take nothing
// but a form allow more than smallBody.
func readRest(r *http.Request) error {
	if r.ContentLength == 0 {
		return nil
	}
	rest, err := io.ReadAll(io.LimitReader(r.Body, smallBody))
	if err == nil {
		_, err = io.Copy(io.Discard, r.Body)
	}
	if err != nil {
		return httpapi.BodyError(fmt.Errorf("read the request: %w", err))
	}
	r.Body = io.NopCloser(bytes.NewReader(rest))
	return nil
}

func (a *API) removeFiles(r *http.Request) {
	if r.MultipartForm == nil {
		return
	}
	if err := r.MultipartForm.RemoveAll(); err != nil {
		a.logger.Warn("Failed to remove the temporary files of a multipart form", "err", err)
	}
}
