package decisionlog

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// An Outcome is the result of a check or list request.
type Outcome uint8

// A check has one of the first four outcomes. Listed is the outcome of a successful list request.
const (
	Allowed Outcome = iota
	Denied
	Conditional
	Failed
	Listed
	numOutcomes
)

var outcomeNames = [numOutcomes]string{"allowed", "denied", "conditional", "error", "list"}

func (o Outcome) String() string { return outcomeNames[o] }

// A Sample gives, for each outcome, the fraction of lines to record, from 0 to 1.
type Sample [numOutcomes]float64

// ParseSample parses a text such as "allowed=0.01,denied=1". Outcomes that the text does not mention
// are always recorded. For an empty text it returns nil, which records everything.
func ParseSample(text string) (*Sample, error) {
	if text == "" {
		return nil, nil
	}
	var s Sample
	var isSet [numOutcomes]bool
	for o := range s {
		s[o] = 1
	}
	for item := range strings.SplitSeq(text, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(item), "=")
		share, err := strconv.ParseFloat(value, 64)
		o := slices.Index(outcomeNames[:], name)
		switch {
		case o < 0:
			return nil, fmt.Errorf("%q is not one of %s; expected for example allowed=0.01,denied=1", name, strings.Join(outcomeNames[:], ", "))
		case err != nil || !(share >= 0 && share <= 1):
			return nil, fmt.Errorf("the share of %s must be a number from 0 to 1, for example %[1]s=0.01", name)
		case isSet[o]:
			return nil, fmt.Errorf("%s has two shares", name)
		}
		s[o] = share
		isSet[o] = true
	}
	return &s, nil
}

// Samples decides at random whether to record a request with the outcome o. It returns false for a nil Log.
func (l *Log) Samples(o Outcome) bool { return l != nil && l.config.Sample.selects(o) }

func (s *Sample) selects(o Outcome) bool { return s == nil || s[o] == 1 || rand.Float64() < s[o] }

// fields returns the JSON fields "decision" and "sample_ratio" for a line with the outcome o.
func (s *Sample) fields(o Outcome) (text string) {
	if o != Listed {
		text = `,"decision":"` + o.String() + `"`
	}
	if s != nil {
		text += `,"sample_ratio":` + strconv.FormatFloat(s[o], 'g', -1, 64)
	}
	return text
}
