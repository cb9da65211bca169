package querycmd

import (
	"fmt"

	"github.com/spf13/cobra"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// contextFlags holds the flags for the caveat context and the contextual tuples of a question.
type contextFlags struct {
	context    string
	contextual []string
}

func (f *contextFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.context, "context", "", "context for caveats, a `JSON` object")
	cmd.Flags().StringArrayVar(&f.contextual, "contextual", nil, "contextual `TUPLE`, which counts for this request only; can be repeated")
}

// tuples parses the contextual tuples.
func (f *contextFlags) tuples() ([]*pb.Tuple, error) {
	var messages []*pb.Tuple
	for _, text := range f.contextual {
		t, err := tuple.ParseTuple(text)
		if err != nil {
			return nil, fmt.Errorf("--contextual: %w", err)
		}
		messages = append(messages, tuplepb.Tuple(t))
	}
	return messages, nil
}

// parseCheck parses an object, a permission and a subject. The server validates the permission.
func parseCheck(object, permission, subject string) (tuple.Key, error) {
	o, err := tuple.ParseObject(object)
	if err != nil {
		return tuple.Key{}, err
	}
	s, err := tuple.ParseSubject(subject)
	return tuple.Key{Object: o, Relation: permission, Subject: s}, err
}
