// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/deucaliondb/deucalion/api/encoding"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// withHeldRules adds the field "held" to the held rules in a response of Prometheus's handler for
// /rules, which writes its JSON in one call.
func withHeldRules(held map[rulestore.HeldRule]rulestore.Hold, next http.HandlerFunc) http.HandlerFunc {
	return encoding.WithPooledGzip(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("Accept-Encoding")
		next(heldRulesWriter{w, held}, r)
	})
}

type heldRulesWriter struct {
	http.ResponseWriter
	held map[rulestore.HeldRule]rulestore.Hold
}

func (w heldRulesWriter) Write(p []byte) (int, error) {
	marked, err := markHeldRules(p, w.held)
	if err != nil { // The response is an error, and has no groups.
		return w.ResponseWriter.Write(p)
	}
	_, err = w.ResponseWriter.Write(marked)
	return len(p), err
}

// markHeldRules returns a response with the field "held". It keeps the fields that it does not know.
func markHeldRules(body []byte, held map[rulestore.HeldRule]rulestore.Hold) ([]byte, error) {
	var response struct {
		Status string                     `json:"status"`
		Data   map[string]json.RawMessage `json:"data"`
	}
	if err := json.Unmarshal(body, &response); err != nil {
		return nil, err
	}
	var groups []map[string]json.RawMessage
	err := json.Unmarshal(response.Data["groups"], &groups)
	if err != nil {
		return nil, err
	}
	for _, group := range groups {
		var id rulestore.HeldRule
		var rules []json.RawMessage
		// Prometheus has encoded these fields with the same types.
		_, _, _ = json.Unmarshal(group["file"], &id.File), json.Unmarshal(group["name"], &id.Group), json.Unmarshal(group["rules"], &rules)
		for i, encoded := range rules {
			var rule struct{ Name, Query string }
			_ = json.Unmarshal(encoded, &rule)
			id.Name, id.Query = rule.Name, rule.Query
			if extent := held[id]; extent != "" {
				rules[i] = fmt.Appendf(slices.Clone(encoded[:len(encoded)-1]), `,"held":%q}`, extent)
			}
		}
		if group["rules"], err = json.Marshal(rules); err != nil {
			return nil, err
		}
	}
	if response.Data["groups"], err = json.Marshal(groups); err != nil {
		return nil, err
	}
	return json.Marshal(response)
}
