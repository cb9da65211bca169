package audit

import (
	"context"
	"errors"
)

// Fill fetches the changes that this node lacks from other members. It lacks some after it was
// restored from a snapshot, or while its disk was full. It returns an error if a member that may have them does not answer: then call it again.
func (t *Trail) Fill(ctx context.Context, members []Reader) error {
	answered, complete := len(members) == 0, true
	for _, gap := range t.changes.gaps() {
		for gap.After < gap.Until {
			part, unreachable := fetch(ctx, gap, members)
			answered = answered || unreachable < len(members)
			if part.Lines == nil && unreachable > 0 {
				complete = false
				break
			}
			// A trail may begin at any revision. Behind its beginning, a gap stays one.
			if part.Lines != nil || gap.After == 0 {
				if err := t.changes.insert(part); err != nil {
					return err
				}
			}
			gap.After = part.Until
		}
	}
	if answered {
		t.missing.Store(false)
	}
	if !complete {
		return errors.New("a member that may have missing records does not answer")
	}
	return nil
}

// fetch returns the records at the beginning of a gap. If no member has them, it returns a part
// without lines up to the next records that a member has. silent is the number of members that
// do not answer.
func fetch(ctx context.Context, gap Part, members []Reader) (p Part, unreachable int) {
	absent := gap
	for _, read := range members {
		p, err := read(ctx, gap.After)
		switch {
		case err != nil:
			unreachable++
		case p.After == p.Until: // nothing
		case p.After == gap.After:
			p.Until = min(p.Until, gap.Until)
			p.Lines = append([]byte{}, p.Lines[:offsetAfter(p.Lines, p.Until)]...) // not nil
			return p, unreachable
		default:
			absent.Until = min(absent.Until, p.After)
		}
	}
	return absent, unreachable
}
