package iamcmd

import (
	"context"
	"errors"
	"strings"

	"github.com/spf13/cobra"
	rmpb "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newFolderCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("folder", "Manage folders, which contain resources",
		newFolderListCommand(env), newFolderCreateCommand(env), newFolderUpdateCommand(env), newFolderDeleteCommand(env))
}

var newFolders = rmpb.NewFolderServiceClient

func newFolderListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{cloudArg}, &cobra.Command{Use: "list", Short: "List the folders of a cloud"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			return printRows(env.IO, "ID NAME STATUS LABELS", func(token string) ([]*rmpb.Folder, string, error) {
				r, err := newFolders(s).List(ctx, &rmpb.ListFoldersRequest{CloudId: args[0], PageSize: pageSize, PageToken: token})
				return r.GetFolders(), r.GetNextPageToken(), err
			}, func(f *rmpb.Folder) []any {
				return []any{f.GetId(), f.GetName(), statusCell(folderStatus(f), "active"), labelsText(f.GetLabels())}
			})
		})
}

func folderStatus(f *rmpb.Folder) string {
	return strings.ToLower(strings.ReplaceAll(f.GetStatus().String(), "_", " "))
}

func newFolderCreateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var cloud string
	cmd := authenticatedCommand(env, arguments{textArg("NAME")}, &cobra.Command{
		Use:     "create --cloud CLOUD",
		Short:   "Create a folder; print its ID",
		Example: "  pemba iam folder create team-a --cloud acme/shop",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		op, err := callOperation(ctx, s, "creating the folder", newFolders, rmpb.FolderServiceClient.Create, &rmpb.CreateFolderRequest{
			CloudId:     cloud,
			Name:        args[0],
			Description: meta.description,
			Labels:      meta.labels,
		})
		return printCreated(env.IO, op, err, &rmpb.Folder{})
	})
	meta.add(cmd)
	cloudArg.addFlag(cmd, &cloud, "cloud", "its %s")
	return requireFlags(cmd, "cloud")
}

func newFolderUpdateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	cmd := authenticatedCommand(env, arguments{folderArg}, &cobra.Command{Use: "update", Short: "Update a folder"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			mask, err := meta.mask()
			if err != nil {
				return err
			}
			op, err := callOperation(ctx, s, "updating the folder", newFolders, rmpb.FolderServiceClient.Update, &rmpb.UpdateFolderRequest{
				FolderId:    args[0],
				UpdateMask:  mask,
				Name:        meta.name,
				Description: meta.description,
				Labels:      meta.labels,
			})
			return printOperation(env.IO, op, err)
		})
	meta.addUpdate(cmd)
	return cmd
}

func newFolderDeleteCommand(env *cli.Env) *cobra.Command {
	var deletion deletionFlags
	cmd := authenticatedCommand(env, arguments{folderArg}, &cobra.Command{
		Use:   "delete",
		Short: "Delete a folder with everything in it",
		Long: `Delete a folder with everything in it: after one day, at the time in --after, or
immediately with --now. Until then it is read-only, and "pemba iam operation cancel"
cancels the deletion.`,
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		after, err := deletion.deleteAfter()
		if err != nil {
			return err
		}
		op, err := callOperation(ctx, s, "deleting the folder", newFolders, rmpb.FolderServiceClient.Delete,
			&rmpb.DeleteFolderRequest{FolderId: args[0], DeleteAfter: after})
		return printOperation(env.IO, op, err)
	})
	deletion.add(cmd)
	return cmd
}

// deletionFlags holds the flags that schedule the deletion of a folder, cloud or organization.
type deletionFlags struct {
	after string
	now   bool
}

func (d *deletionFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&d.after, "after", "", "`TIME` of the deletion, for example 2030-01-31T00:00:00Z")
	cmd.Flags().BoolVar(&d.now, "now", false, "delete it immediately")
}

// deleteAfter returns the time at which the deletion should happen, or nil for the server's default.
func (d *deletionFlags) deleteAfter() (*timestamppb.Timestamp, error) {
	switch {
	case d.now && d.after != "":
		return nil, errors.New("use only one of --after and --now")
	case d.now:
		// Any time in the past means "immediately".
		return &timestamppb.Timestamp{}, nil
	case d.after == "":
		return nil, nil
	}
	return parseTime("--after", d.after)
}
