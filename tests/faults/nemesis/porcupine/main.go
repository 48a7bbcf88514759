// Judges with Porcupine whether histories of versioned registers are linearizable.
//
// Standard input has one JSON array of operations for each register. Standard output gets one
// verdict a line, in the same order. A register begins with an empty value and version 0.
package main

import (
	"encoding/json"
	"flag"
	"io"
	"log"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// The kinds of operations.
const (
	read       = "read"       // has found Value and Version
	write      = "write"      // has set Value, which has made Version
	refused    = "refused"    // has not set Value, because the version was not Expected
	unanswered = "unanswered" // may have set Value, at any time after its call
)

const anyVersion = -1

type operation struct {
	ID       int64
	Kind     string
	Call     int64
	Return   int64
	Value    string // no two writes have the same
	Version  int
	Expected int // the version that a write requires, or anyVersion
}

type state struct {
	Value   string `json:"value"`
	Version int    `json:"version"`
}

// For Illegal: the state that the longest linearization reaches, and the operation that must
// come next.
type verdict struct {
	Result porcupine.CheckResult `json:"result"`
	ID     int64                 `json:"id"`
	state
}

// step is the specification of a register.
func step(now state, op *operation) (bool, state) {
	applies := op.Expected == anyVersion || op.Expected == now.Version
	next := state{op.Value, now.Version + 1}
	switch op.Kind {
	case read:
		return now == state{op.Value, op.Version}, now
	case write:
		return applies && op.Version == next.Version, next
	case refused:
		return !applies, now
	case unanswered:
		if applies {
			return true, next
		}
		return true, now
	}
	log.Fatalf("operation %d has the unknown kind %q", op.ID, op.Kind)
	return false, now
}

// judge returns the verdict on operations that begin in a state, and the state after them.
func judge(begin state, ops []*operation, deadline time.Time) verdict {
	model := porcupine.Model{
		Init: func() interface{} { return begin },
		Step: func(now, op, _ interface{}) (bool, interface{}) {
			return step(now.(state), op.(*operation))
		},
	}
	history := make([]porcupine.Operation, len(ops))
	for i, op := range ops {
		history[i] = porcupine.Operation{Input: op, Call: op.Call, Return: op.Return}
		if op.Kind == unanswered {
			history[i].Return = math.MaxInt64 // after all others it is as good as not applied
		}
	}
	left := time.Until(deadline)
	if left <= 0 { // Porcupine would take that for no limit
		return verdict{Result: porcupine.Unknown}
	}
	result, info := porcupine.CheckOperationsVerbose(model, history, left)
	var longest []int
	for _, partition := range info.PartialLinearizations() {
		for _, order := range partition {
			if len(order) > len(longest) {
				longest = order
			}
		}
	}
	found := verdict{Result: result, state: begin}
	done := make([]bool, len(ops))
	for _, i := range longest {
		_, found.state = step(found.state, ops[i])
		done[i] = true
	}
	earliest := int64(math.MaxInt64)
	for i, op := range history {
		if !done[i] && op.Return < earliest {
			earliest, found.ID = op.Return, ops[i].ID
		}
	}
	return found
}

func main() {
	timeout := flag.Duration("timeout", time.Minute, "the time for each register")
	plain := flag.Bool("plain", false, "give Porcupine each history as it is; for short ones only")
	flag.Parse()
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var ops []*operation
		if err := input.Decode(&ops); err == io.EOF {
			return
		} else if err != nil {
			log.Fatalf("standard input is not a sequence of histories: %v", err)
		}
		parts := [][]*operation{ops}
		if !*plain {
			parts = split(resolve(ops))
		}
		found := verdict{Result: porcupine.Ok}
		deadline := time.Now().Add(*timeout)
		for _, part := range parts {
			if found = judge(found.state, part, deadline); found.Result != porcupine.Ok {
				break
			}
		}
		if err := output.Encode(found); err != nil {
			log.Fatal(err)
		}
	}
}
