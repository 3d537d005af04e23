// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// headerStarting marks each response of Starting. Its value is a progress.Status in JSON.
const headerStarting = "X-Deucalion-Starting"

// Starting serves HTTP while a node loads its data, until the handler of New exists. It passes
// /-/healthy, and refuses all other requests with the progress of the start.
type Starting struct {
	Site   SiteOptions
	Access AccessOptions
	// Status returns the progress of the start. An error means that the start has stalled, and fails
	// /-/healthy too.
	Status func() (progress.Status, error)
	// PassProbe, if it is not nil, reports whether a Kubernetes probe of /-/ready must succeed.
	PassProbe func(context.Context) bool
}

// ServeHTTP implements http.Handler.
func (s *Starting) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	prefix := s.Site.prefix()
	rule, listed := ruleFor(r, prefix)
	code := s.Access.decide(web.CallerFrom(r.Context()), rule, listed)
	path, inPrefix := strings.CutPrefix(r.URL.Path, prefix)
	if code == http.StatusOK && !inPrefix && !listed {
		code = http.StatusNotFound
	}
	// The node may have lost its users or its client CA, and a sender does not retry after a denial.
	if code != http.StatusOK && rule.Roles == web.Write {
		readgate.NotReady(w, nil, "Service Unavailable")
		return
	}
	if code == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Basic")
	}
	if code != http.StatusOK {
		http.Error(w, http.StatusText(code), code)
		return
	}
	status, stall := s.Status()
	encoded, _ := json.Marshal(status) // Strings and numbers cannot fail.
	w.Header().Set(headerStarting, string(encoded))
	text := fmt.Sprintf("%s is starting. %s.\n", appName, status)
	isProbe := path == "/-/ready" && strings.HasPrefix(r.UserAgent(), "kube-probe/")
	switch {
	case stall != nil:
		readgate.NotReady(w, nil, fmt.Sprintf("%sThe start has stalled: %v.\n", text, stall))
	case rule.HealthCheck && path == "/-/healthy":
		fmt.Fprintf(w, "%s is Healthy.\n", appName)
	case isProbe && s.PassProbe != nil && s.PassProbe(r.Context()):
		fmt.Fprint(w, text)
	default:
		readgate.NotReady(w, nil, text)
	}
}
