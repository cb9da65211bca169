package audit

import (
	"context"
	"errors"
)

// Fill fetches the changes that are missing from this node's trail from the other members of the cluster.
// Changes go missing when the node installs a Raft snapshot or its disk is full. If a member that may have
// them is unreachable or still catching up, Fill returns an error and should be called again later.
func (t *Trail) Fill(ctx context.Context, members []Reader) error {
	// hasResponse is true once any member has responded, or if there are no other members.
	hasResponse := len(members) == 0
	complete := true
	for _, gap := range t.changes.gaps() {
		for gap.After < gap.Until {
			part, unreachable, isBehind := fetch(ctx, gap, members)
			hasResponse = hasResponse || unreachable < len(members)
			if part.Lines == nil && unreachable > 0 {
				complete = false
				break
			}

			// If no member has the records, the gap normally remains. But a trail may begin at any revision,
			// so a gap at the very start is not a loss. Close it with an empty segment.
			if part.Lines != nil || gap.After == 0 {
				if err := t.changes.insert(part); err != nil {
					return err
				}
			} else if isBehind {
				complete = false
			}
			gap.After = part.Until
		}
	}

	if hasResponse {
		t.isFilling.Store(false)
	}
	if !complete {
		return errors.New("a member that may have missing records does not answer or is still catching up")
	}
	return nil
}

// fetch asks the members for the records at the start of gap. If no member has them, it returns a Part with
// nil Lines, which covers the range that all members lack.
//
// It also returns the number of members whose request failed, and whether some member has not reached the gap
// yet.
func fetch(ctx context.Context, gap Part, members []Reader) (p Part, unreachable int, isBehind bool) {
	absent := gap
	for _, read := range members {
		p, err := read.verified()(ctx, Request{At: gap.After})
		switch {
		case err != nil:
			unreachable++
		case p.After == p.Until:
			// This member has no later records, but it will once it has applied more of the log.
			isBehind = true
		case p.After == gap.After:
			p.Until = min(p.Until, gap.Until)
			// Lines must not be nil even if it is empty, because nil means that no member has the range.
			p.Lines = append([]byte{}, p.Lines[:offsetAfter(p.Lines, p.Until)]...)
			return p, unreachable, isBehind
		default:
			absent.Until = min(absent.Until, p.After)
		}
	}
	return absent, unreachable, isBehind
}
