// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"

	"golang.org/x/crypto/bcrypt"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/internal/logging"
)

// maxCachedPasswords limits each of the caches of right and wrong passwords.
const maxCachedPasswords = 1024

// proxyHeaders mark a request as forwarded. A client that forges one can only lose roles.
var proxyHeaders = [...]string{"X-Forwarded-For", "Forwarded", "X-Real-Ip"}

// IsForwarded reports whether a proxy has marked r.
func IsForwarded(r *http.Request) bool {
	return slices.ContainsFunc(proxyHeaders[:], func(name string) bool { return r.Header[name] != nil })
}

// authenticator applies the web configuration file to each request, and adds the Caller to
// its context. It does not reject a missing or wrong password: next must do that, because the
// decision depends on the route and the roles.
type authenticator struct {
	file      *webConfigFile
	limiter   *rate.Limiter // nil without a rate limit
	passwords *passwordChecker
	logger    *slog.Logger
	logLimit  logging.Limiter
	next      http.Handler
}

func newAuthenticator(file *webConfigFile, logger *slog.Logger, next http.Handler) *authenticator {
	a := &authenticator{file: file, passwords: newPasswordChecker(), logger: logger, next: next}
	if limit := file.last.Load().RateLimiterConfig; limit.Interval != 0 {
		a.limiter = rate.NewLimiter(rate.Every(limit.Interval), limit.Burst)
	}
	return a
}

func (a *authenticator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c, err := a.file.read()
	if err != nil {
		if a.logLimit.Allow("read") {
			a.logger.Error("Cannot load the web configuration file; all requests fail until it is fixed", "file", a.file.path, "err", err)
		}
		http.Error(w, http.StatusText(http.StatusInternalServerError), http.StatusInternalServerError)
		return
	}
	if a.limiter != nil && !a.limiter.Allow() {
		http.Error(w, http.StatusText(http.StatusTooManyRequests), http.StatusTooManyRequests)
		return
	}
	for name, value := range c.HTTPConfig.Header {
		w.Header().Set(name, value)
	}
	a.next.ServeHTTP(w, r.WithContext(WithCaller(r.Context(), a.identify(c, r))))
}

func (a *authenticator) identify(c *webConfig, r *http.Request) Caller {
	var caller Caller
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		caller.Certificate = r.TLS.VerifiedChains[0][0]
	}
	caller.Forwarded = IsForwarded(r)
	switch user, password, sent := r.BasicAuth(); {
	case len(c.Users) == 0 && !sent:
		caller.Password = PasswordUnused
	case len(c.Users) == 0:
		caller.Password = PasswordUnverifiable
	case !sent:
		caller.Password = PasswordMissing
	case a.passwords.check(user, string(c.Users[user]), password):
		caller.Password, caller.User = PasswordVerified, user
	default:
		caller.Password = PasswordWrong
	}
	return caller
}

// decoyHash stands in for the hash of an unknown user, so that the response time does not reveal
// which users exist. It is well-formed, with bcrypt's default cost.
const decoyHash = "$2a$10$....................................................."

// passwordChecker compares passwords with bcrypt hashes. It caches the results, because a
// comparison takes tens of milliseconds.
type passwordChecker struct {
	comparing sync.Mutex // limits bcrypt to one CPU

	mu sync.Mutex // protects results
	// results has one set for each outcome, so that wrong passwords cannot evict the right ones.
	results map[bool]map[[sha256.Size]byte]bool
}

func newPasswordChecker() *passwordChecker {
	return &passwordChecker{results: map[bool]map[[sha256.Size]byte]bool{false: {}, true: {}}}
}

// check reports whether password matches hash, which is empty for an unknown user.
func (p *passwordChecker) check(user, hash, password string) bool {
	key := sha256.Sum256(fmt.Appendf(nil, "%d %d %s%s%s", len(user), len(hash), user, hash, password))
	if ok, cached := p.lookup(key); cached {
		return ok
	}
	p.comparing.Lock()
	defer p.comparing.Unlock()
	if ok, cached := p.lookup(key); cached { // The shards of a sender all connect at once.
		return ok
	}
	known := hash != ""
	if !known {
		hash = decoyHash
	}
	ok := bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) == nil && known

	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.results[ok]) >= maxCachedPasswords {
		clear(p.results[ok])
	}
	p.results[ok][key] = true
	return ok
}

func (p *passwordChecker) lookup(key [sha256.Size]byte) (ok, cached bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ok = p.results[true][key]
	return ok, ok || p.results[false][key]
}
