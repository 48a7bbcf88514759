// Porcupine's time doubles with each unanswered write, and its memory grows with the square of a
// history's length. The two shortcuts here only take choices away from it: a linearization of their
// result is a linearization of the history. A mistake in them can cause a false alarm, but no pass.

package main

import "sort"

// partLength is the number of operations after which a history is split at the next opportunity.
const partLength = 256

// resolve decides by the versions in the answers which unanswered writes took effect. It turns
// those into writes that have returned, and drops the others.
func resolve(ops []*operation) []*operation {
	var answered, open []*operation
	for _, op := range ops {
		if op.Kind == unanswered {
			open = append(open, op)
		} else {
			answered = append(answered, op)
		}
	}
	written := map[int]bool{}
	seen := map[int]string{}
	for _, op := range answered {
		if op.Kind == write {
			written[op.Version] = true
		} else if op.Kind == read {
			seen[op.Version] = op.Value
		}
	}
	wasRead := map[string]bool{}
	for _, value := range seen {
		wasRead[value] = true
	}

	sort.Slice(open, func(i, j int) bool { return open[i].Call < open[j].Call })
	byValue := map[string]*operation{}
	byExpected := map[int]*operation{}
	var unconditional []*operation
	for _, op := range open {
		if wasRead[op.Value] {
			byValue[op.Value] = op
		} else if op.Expected == anyVersion {
			unconditional = append(unconditional, op)
		} else if byExpected[op.Expected] == nil {
			byExpected[op.Expected] = op
		}
	}

	// A version that was read is made by the write of its value. For another version any write will
	// do. One that requires the version before can make no other, so it is the first choice.
	for version, deadline := range deadlines(answered, len(ops)) {
		if version == 0 || written[version] {
			continue
		}
		var chosen *operation
		if value, ok := seen[version]; ok {
			chosen = byValue[value]
			delete(byValue, value)
		} else if op := byExpected[version-1]; op != nil && op.Call < deadline {
			chosen = op
		} else if len(unconditional) > 0 {
			chosen, unconditional = unconditional[0], unconditional[1:]
		}
		if chosen != nil && chosen.Call < deadline {
			chosen.Kind, chosen.Version, chosen.Return = write, version, deadline
			answered = append(answered, chosen)
		}
	}
	return answered
}

// deadlines returns for each version up to limit the time by which the register had reached it.
func deadlines(answered []*operation, limit int) []int64 {
	sort.Slice(answered, func(i, j int) bool { return answered[i].Return < answered[j].Return })
	reached := []int64{0}
	for _, op := range answered {
		version := op.Version
		if op.Kind == refused {
			version = 0
			if e := op.Expected; e >= 0 && e < len(reached) && reached[e] < op.Call {
				version = e + 1
			}
		}
		for len(reached) <= version && len(reached) <= limit {
			reached = append(reached, op.Return)
		}
	}
	return reached
}

// split cuts a history of answered operations at moments at which none is under way.
func split(ops []*operation) [][]*operation {
	sort.Slice(ops, func(i, j int) bool { return ops[i].Call < ops[j].Call })
	var parts [][]*operation
	var busyUntil int64
	first := 0
	for i, op := range ops {
		if i-first >= partLength && op.Call > busyUntil {
			parts, first = append(parts, ops[first:i]), i
		}
		if op.Return > busyUntil {
			busyUntil = op.Return
		}
	}
	return append(parts, ops[first:])
}
