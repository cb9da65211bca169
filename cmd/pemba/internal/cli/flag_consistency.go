package cli

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// ConsistencyFlags holds the flags that select the consistency of a request. The default is "any".
type ConsistencyFlags struct {
	atLeast, exactly string
	latest           bool
}

// Add adds the flags to cmd.
func (c *ConsistencyFlags) Add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&c.atLeast, "at-least", "", "read data at least as new as this consistency `TOKEN`")
	f.StringVar(&c.exactly, "at", "", "read data at exactly the revision of this consistency `TOKEN`")
	f.BoolVar(&c.latest, "latest", false, "read data that includes every previously acknowledged write")
}

// Message returns the selected consistency as a protobuf message, or nil for "any". It fails if more than one
// of the flags is set.
func (c *ConsistencyFlags) Message() (*pb.Consistency, error) {
	switch {
	case c.latest && c.exactly != "", c.latest && c.atLeast != "", c.exactly != "" && c.atLeast != "":
		return nil, errors.New("use only one of --at-least, --at and --latest")
	case c.latest:
		return Latest(), nil
	case c.exactly != "":
		return Exactly(c.exactly), nil
	case c.atLeast != "":
		return &pb.Consistency{Mode: &pb.Consistency_AtLeast{AtLeast: c.atLeast}}, nil
	}
	return nil, nil
}

// Consistency returns the selected consistency for a Client. It fails if several flags were given.
func (c *ConsistencyFlags) Consistency() (client.Consistency, error) {
	switch _, err := c.Message(); {
	case err != nil:
		return client.Consistency{}, err
	case c.latest:
		return client.Latest(), nil
	case c.exactly != "":
		return client.Exactly(c.exactly), nil
	case c.atLeast != "":
		return client.AtLeast(c.atLeast), nil
	}
	return client.Any(), nil
}

// PageFlags holds the flags of commands that can print the first part of a long result.
type PageFlags struct {
	ConsistencyFlags
	Limit uint32
}

// Add adds the flags to cmd, including those for consistency.
func (p *PageFlags) Add(cmd *cobra.Command) {
	cmd.Flags().Uint32Var(&p.Limit, "limit", 0, "print at most this many results")
	p.ConsistencyFlags.Add(cmd)
}

// Latest returns a consistency requirement for reading all acknowledged writes.
func Latest() *pb.Consistency {
	return &pb.Consistency{Mode: &pb.Consistency_Latest{Latest: &pb.Consistency_LatestMode{}}}
}

// Exactly returns a consistency requirement for reading at exactly the token's revision.
func Exactly(token string) *pb.Consistency {
	return &pb.Consistency{Mode: &pb.Consistency_Exactly{Exactly: token}}
}

// NoteLimit prints a note to standard error if --limit may have truncated a list.
func NoteLimit(stdio *IO, page client.PageInfo) {
	if page.Cursor != "" {
		_ = Println(stdio.Err, Caution.Text("reached --limit; there may be more"))
	}
}
