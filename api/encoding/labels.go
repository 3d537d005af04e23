// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	v1 "github.com/prometheus/prometheus/web/api/v1"
)

// Once a label or series call is answered from the index, most of its time goes into the response.

// plainEnvelope is the encoding of a response that has only an empty list.
var plainEnvelope = []byte(`{"status":"success","data":[]}`)

// encodeList encodes resp with a list as its data. size estimates the encoding of the list, and
// appendElements appends its elements, each followed by a comma.
func encodeList(resp v1.Response, size int, appendElements func([]byte) []byte) ([]byte, error) {
	envelope := plainEnvelope
	if resp.Status != "success" || len(resp.Warnings)+len(resp.Infos) > 0 {
		resp.Data = []string{}
		var err error
		if envelope, err = (v1.JSONCodec{}).Encode(&resp); err != nil {
			return nil, err
		}
	}
	const marker = `"data":[` // No text of the user precedes it.
	at := bytes.Index(envelope, []byte(marker)) + len(marker)
	b := append(make([]byte, 0, len(envelope)+size), envelope[:at]...)
	return endList(appendElements(b), envelope[at:]...), nil
}

func encodeStrings(resp v1.Response, all []string) ([]byte, error) {
	size := 0
	for _, text := range all {
		size += len(text) + len(`"",`)
	}
	return encodeList(resp, size, func(b []byte) []byte {
		for _, text := range all {
			b = append(appendHTMLSafeString(b, text), ',')
		}
		return b
	})
}

func encodeLabelSets(resp v1.Response, all []labels.Labels) ([]byte, error) {
	// Counting labels means decoding them, and neighbors tend to have the same number.
	const countInterval = 16
	size, numLabels := 0, 0
	for i, ls := range all {
		if i%countInterval == 0 {
			numLabels = ls.Len()
		}
		size += int(ls.ByteSize()) + numLabels*len(`"":"",`) + len("{},")
	}
	return encodeList(resp, size, func(b []byte) []byte {
		for _, ls := range all {
			b = append(AppendLabels(b, ls), ',')
		}
		return b
	})
}

// AppendLabels appends ls as a JSON object.
func AppendLabels(b []byte, ls labels.Labels) []byte {
	b = append(b, '{')
	ls.Range(func(l labels.Label) {
		b = append(appendString(b, l.Name), ':')
		b = append(appendString(b, l.Value), ',')
	})
	return endList(b, '}')
}

// appendString appends text as a JSON string. It replaces invalid UTF-8, as Go's decoders do.
func appendString(b []byte, text string) []byte {
	b, _ = jsontext.AppendQuote(b, text) // The error only reports such a replacement.
	return b
}

// isPlainJSON holds the bytes that are never escaped.
var isPlainJSON = func() (plain [256]bool) {
	for c := ' '; c <= '~'; c++ {
		plain[c] = !strings.ContainsRune(`"\<>&`, c)
	}
	return plain
}()

// appendHTMLSafeString is like appendString, but also escapes the characters of HTML, as Prometheus
// does outside label sets. It calls json.Marshal only if necessary, because that allocates.
func appendHTMLSafeString(b []byte, text string) []byte {
	for i := range len(text) {
		if !isPlainJSON[text[i]] {
			quoted, _ := json.Marshal(text) // It cannot fail for a string.
			return append(b, quoted...)
		}
	}
	return append(append(append(b, '"'), text...), '"')
}
