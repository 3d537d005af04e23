// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package redact hides secrets in a Prometheus configuration that Prometheus itself does not hide.
//
// In the API, the metrics and the log, it hides the user information of URLs, parameters whose names
// suggest a secret, the values of HTTP headers, most OAuth2 endpoint_params, cloud access keys, and
// relabeling rules that spell out a hidden parameter.
//
// A secret stays visible where the node cannot recognize it, or needs the value:
//
//   - The path of a URL, or a user name before a colon
//   - A parameter with any other name
//   - Any other relabeling rule, and a target label to which a rule copies the secret
//   - Stored series, rules and the scrape_failure_log_file
//   - The data directory, which holds the URL and query of each remote_write section without a name,
//     because they identify the endpoint's position in the log
package redact

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/config"
)

// Secret replaces the value of a secret setting, as in Prometheus.
const Secret = "<secret>"

// Config returns c as YAML with secrets redacted. Prometheus redacts only fields of its secret
// types, but service discovery URLs and the headers for remote write, remote read and tracing are
// plain strings. Unlike Prometheus, it prints an out-of-order window of 0, which is not the default.
func Config(c config.Config) string {
	c.RemoteWriteConfigs = modifyCopies(c.RemoteWriteConfigs, func(r *config.RemoteWriteConfig) { r.Headers = redactValues(r.Headers) })
	c.RemoteReadConfigs = modifyCopies(c.RemoteReadConfigs, func(r *config.RemoteReadConfig) { r.Headers = redactValues(r.Headers) })
	c.TracingConfig.Headers = redactValues(c.TracingConfig.Headers)
	const noWindow = "\nstorage:\n  tsdb:\n    outofordertimewindow: 0\n"
	return YAML(strings.Replace(c.String(), noWindow, noWindow+"    out_of_order_time_window: 0s\n", 1))
}

// yamlKey matches a line up to the colon after a key. The groups are the indentation and the key.
var yamlKey = regexp.MustCompile(`^((?: |- )*)([^\s:-]\S*):\s`)

// publicOAuth2Parameters are the endpoint_params that are known to hold no credentials.
var publicOAuth2Parameters = []string{"audience", "grant_type", "resource", "scope"}

// accountKeys are the credentials of cloud providers that Prometheus holds as plain strings.
var accountKeys = []string{"access_key", "application_key"}

// YAML redacts URLs, HTTP headers, OAuth2 parameters and scrape parameters in a marshaled
// configuration. It works on lines, because every kind of service discovery has its own type with
// such settings, and because the rest of the text must stay as Prometheus prints it.
func YAML(text string) string {
	var out strings.Builder
	latest := map[int]setting{} // By indentation.
	hidden := ""                // The indentation of the key whose value is being dropped, and a space.
	end := 0
	for line := range strings.Lines(text) {
		start := end
		end += len(line)
		if hidden != "" && (line == "\n" || strings.HasPrefix(line, hidden) || strings.HasPrefix(line, hidden[1:]+"- ")) {
			continue
		}
		hidden = ""
		m := yamlKey.FindStringSubmatch(line)
		if m != nil {
			indent := len(m[1])
			s := setting{key: m[2], value: strings.Trim(line[len(m[0]):], "\"'\n"), parent: latest[indent-2].key, grandparent: latest[indent-4].key}
			startsElement := strings.HasSuffix(m[1], "- ")
			if !startsElement {
				s.rule = latest[indent].rule
			}
			s.rule.read(s.key, text[start+len(m[0]):])
			latest[indent] = s
			value := s.placeholder()
			if value != "" {
				line, hidden = m[1]+s.key+": "+value+"\n", strings.Repeat(" ", indent+1)
			}
		}
		out.WriteString(line)
	}
	return URLs(out.String())
}

// setting is a key in a YAML file.
type setting struct {
	grandparent, parent, key string
	value                    string // The rest of the key's line.
	rule                     ruleLabels
}

// placeholder returns the YAML that replaces the value of s, or "" if the value is public.
func (s setting) placeholder() string {
	switch {
	case s.parent == "params" && secretName.MatchString(s.key),
		s.grandparent == "http_headers" && s.key == "values":
		return "[" + Secret + "]"
	case s.parent == "endpoint_params" && !slices.Contains(publicOAuth2Parameters, s.key),
		s.parent == "claims" && secretName.MatchString(s.key),
		s.key == "replacement" && IsSecretReplacement(s.rule.target, s.value),
		s.key == "regex" && IsSecretRegex(s.rule.sources, s.value),
		slices.Contains(accountKeys, s.key),
		isSecretLabel(s.key):
		return Secret
	}
	return ""
}

// ruleLabels holds the labels of a relabeling rule, which Prometheus prints before the settings that
// may hold their values.
type ruleLabels struct {
	sources []string
	target  string
}

// read takes the text that follows a key, because a long list of labels spans several lines.
func (r *ruleLabels) read(key, rest string) {
	switch key {
	case "source_labels":
		list, _, _ := strings.Cut(rest, "]")
		r.sources = strings.FieldsFunc(list, func(c rune) bool { return strings.ContainsRune("[, \n", c) })
	case "target_label":
		r.target, _, _ = strings.Cut(rest, "\n")
	}
}

// modifyCopies returns shallow copies of the elements, with change applied to each.
func modifyCopies[T any](all []*T, change func(*T)) []*T {
	out := make([]*T, len(all))
	for i, x := range all {
		y := *x
		change(&y)
		out[i] = &y
	}
	return out
}

func redactValues(headers map[string]string) map[string]string {
	headers = maps.Clone(headers)
	for name := range headers {
		headers[name] = Secret
	}
	return headers
}

// Error redacts the secrets in the text of err, including those in URLs that failed to parse.
func Error(err error) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	var bad *url.Error
	if errors.As(err, &bad) && bad.Op == "parse" {
		text = strings.ReplaceAll(text, bad.Error(), describeBadURL(bad))
	}
	text = Text(text)
	if text == err.Error() {
		return err
	}
	return errors.New(text) // Do not wrap err, because callers might unwrap and print it.
}

// describeBadURL replaces a parse error, which may also quote part of the password.
func describeBadURL(bad *url.Error) string {
	const advice = "cannot be parsed: its port must be a number, and special characters in a password must be percent-encoded"
	at := strings.LastIndex(bad.URL, "@")
	switch {
	case at >= 0:
		end, _, _ := strings.Cut(bad.URL[at:], "?")
		return fmt.Sprintf("the URL that ends in %q %s", end, advice)
	case strings.HasPrefix(bad.Err.Error(), "invalid port"):
		// The URL is cut off at a #, so a password before that looks like a port.
		return fmt.Sprintf("the URL that starts with %q %s", beforePort.FindString(bad.URL), advice)
	}
	return bad.Error()
}

var (
	beforePort = regexp.MustCompile(`^[^/]*//[^:]*`)
	// gluedSecret matches a secret setting without a space after its colon. YAML takes that for one key,
	// or for the continuation of the previous value.
	gluedSecret = regexp.MustCompile(`(?i)((?:^|[\s"])` +
		`(?:password|credentials|authorization|(?:bearer|session)_token|client_secret|(?:secret|storage_account)_key|[\w-]*api-key):)[^\s"](?:[^\s"\\]|\\.)*`)
)

// Text redacts the secrets in a message or a value that does not belong to a secret setting.
func Text(text string) string { return gluedSecret.ReplaceAllString(URLs(text), "${1}"+Secret) }
