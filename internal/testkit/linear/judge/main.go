// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Command judge reads histories (see package linear) as JSON from standard input, checks each for
// linearizability, and writes the results as JSON to standard output.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// checkTimeout limits the time spent on one history.
const checkTimeout = time.Minute

type operation struct {
	Client                    int
	Write, Read, Call, Return int64
}

var monotonicRegister = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: func(state, in, out any) (bool, any) {
		if w := in.(int64); w > 0 {
			return true, max(state.(int64), w)
		}
		return out == state, state
	},
}

func judge(ops []operation) string {
	var history []porcupine.Operation
	for _, o := range ops {
		history = append(history, porcupine.Operation{ClientId: o.Client, Input: o.Write, Output: o.Read, Call: o.Call, Return: o.Return})
	}
	switch porcupine.CheckOperationsTimeout(monotonicRegister, history, checkTimeout) {
	case porcupine.Ok:
		return ""
	case porcupine.Illegal:
		return fmt.Sprintf("the history of %d operations is not linearizable", len(ops))
	default:
		return fmt.Sprintf("the history of %d operations could not be checked within %s", len(ops), checkTimeout)
	}
}

func main() {
	var histories [][]operation
	if err := json.NewDecoder(os.Stdin).Decode(&histories); err != nil {
		log.Fatal(err)
	}
	findings := make([]string, len(histories))
	for i, ops := range histories {
		findings[i] = judge(ops)
	}
	if err := json.NewEncoder(os.Stdout).Encode(findings); err != nil {
		log.Fatal(err)
	}
}
