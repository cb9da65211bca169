package iamcmd

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// metadataFlags holds the flags for the fields that most resources have, such as the description.
type metadataFlags struct {
	name, title, description string
	labels                   map[string]string
	// expires is a time or "never". It is empty if the flag was not given.
	expires string

	cmd *cobra.Command
}

// add adds --description and --labels.
func (mf *metadataFlags) add(cmd *cobra.Command) {
	mf.cmd = cmd
	addDescriptionFlag(cmd, &mf.description)
	cmd.Flags().StringToStringVar(&mf.labels, "labels", nil, "labels, `KEY=VALUE,...`; they replace all existing labels")
}

// addDescriptionFlag adds --description. An empty value clears the description.
func addDescriptionFlag(cmd *cobra.Command, description *string) {
	cmd.Flags().StringVar(description, "description", "", "description, up to 256 characters")
	cli.AllowEmpty(cmd, "", "description")
}

// addUpdate adds the flags of a command that updates a resource: --description, --labels and --name.
func (mf *metadataFlags) addUpdate(cmd *cobra.Command) {
	mf.add(cmd)
	cmd.Flags().StringVar(&mf.name, "name", "", "new name")
}

func (mf *metadataFlags) addExpiry(cmd *cobra.Command) {
	cmd.Flags().StringVar(&mf.expires, "expires-at", "",
		"expiry `TIME`, for example 2030-01-31T00:00:00Z, or \"never\"; after that, it can no longer authenticate")
}

// mask returns an update mask with one field for each flag that the user set. It considers the metadata flags
// and extraFlags, and returns an error if none of them is set.
func (mf *metadataFlags) mask(extraFlags ...string) (*fieldmaskpb.FieldMask, error) {
	m := &fieldmaskpb.FieldMask{}
	for _, name := range append([]string{"name", "title", "description", "labels", "expires-at"}, extraFlags...) {
		if f := mf.cmd.Flags().Lookup(name); f != nil && f.Changed {
			m.Paths = append(m.Paths, strings.ReplaceAll(name, "-", "_"))
		}
	}
	if len(m.Paths) == 0 {
		return nil, cli.UsageError(mf.cmd, "nothing to change; use at least one flag")
	}
	return m, nil
}

// expiry returns the time in --expires-at, or nil if there is no expiry.
func (mf *metadataFlags) expiry() (*timestamppb.Timestamp, error) {
	if mf.expires == "" || mf.expires == "never" {
		return nil, nil
	}
	return parseTime("--expires-at", mf.expires)
}

func parseTime(flag, text string) (*timestamppb.Timestamp, error) {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return nil, fmt.Errorf("%s %q: expected a time, for example 2030-01-31T00:00:00Z", flag, text)
	}
	return timestamppb.New(t), nil
}

// labelsText formats labels as KEY=VALUE,... sorted by key.
func labelsText(labels map[string]string) string {
	var out []string
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		out = append(out, k+"="+labels[k])
	}
	return strings.Join(out, ",")
}
