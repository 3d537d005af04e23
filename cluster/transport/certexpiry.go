// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

// This file exports the expiry of a node's TLS certificates, and of their CAs, as metrics.

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// CertPeriod is the time in which a certificate is valid.
type CertPeriod struct{ NotBefore, NotAfter time.Time }

// CertPeriods maps the purposes of the certificates of one port, such as "server", to their
// periods.
type CertPeriods map[string]CertPeriod

// CertSource is a PEM file or, if File is empty, PEM text.
type CertSource struct{ File, Text string }

// Read returns the certificates in s. It skips whatever it cannot read, because the code that uses
// the certificates reports that.
func (s CertSource) Read() (certificates []*x509.Certificate) {
	text := []byte(s.Text)
	if s.File != "" {
		text, _ = os.ReadFile(s.File)
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			certificates = append(certificates, c)
		}
	}
	return certificates
}

func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// AddChain adds the certificate of chain that expires first, if there is any.
func (p CertPeriods) AddChain(purpose string, chain []*x509.Certificate) {
	if len(chain) > 0 {
		first := slices.MinFunc(chain, byExpiry)
		p[purpose] = CertPeriod{first.NotBefore, first.NotAfter}
	}
}

// AddCA adds the CA in bundle that has issued chain, or else the one that expires last. It ignores
// the others, because a bundle often keeps CAs that have expired or been replaced.
func (p CertPeriods) AddCA(purpose string, bundle, chain []*x509.Certificate) {
	issuers := slices.DeleteFunc(slices.Clone(bundle), func(ca *x509.Certificate) bool {
		return !slices.ContainsFunc(chain, func(c *x509.Certificate) bool {
			return slices.Equal(c.RawIssuer, ca.RawSubject) && c.CheckSignatureFrom(ca) == nil
		})
	})
	if len(issuers) == 0 {
		issuers = bundle
	}
	if len(issuers) > 0 {
		last := slices.MaxFunc(issuers, byExpiry)
		p[purpose] = CertPeriod{last.NotBefore, last.NotAfter}
	}
}

type collector struct {
	current          func() CertPeriods
	expiry, lifetime *prometheus.Desc
}

// NewCertCollector returns the metrics of one port. It calls current for each scrape.
func NewCertCollector(port string, current func() CertPeriods) prometheus.Collector {
	describe := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, []string{"certificate"}, prometheus.Labels{"port": port})
	}
	return collector{
		current: current,
		expiry: describe("deucalion_tls_certificate_expiry_timestamp_seconds",
			"Time at which a certificate, or an intermediate in its file, expires. The label port is web for --web.config.file, "+
				"and cluster for --cluster.tls-config. The label certificate is server, client, server_ca or client_ca."),
		lifetime: describe("deucalion_tls_certificate_lifetime_seconds",
			"Total time for which the certificate in deucalion_tls_certificate_expiry_timestamp_seconds is valid."),
	}
}

func (c collector) Describe(descs chan<- *prometheus.Desc) {
	descs <- c.expiry
	descs <- c.lifetime
}

func (c collector) Collect(metrics chan<- prometheus.Metric) {
	for purpose, period := range c.current() {
		end, start := period.NotAfter.Unix(), period.NotBefore.Unix()
		metrics <- prometheus.MustNewConstMetric(c.expiry, prometheus.GaugeValue, float64(end), purpose)
		metrics <- prometheus.MustNewConstMetric(c.lifetime, prometheus.GaugeValue, float64(end-start), purpose)
	}
}
