package iamcmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newAuditCommand(env *cli.Env) *cobra.Command {
	var resourceFlag, subjectFlag string
	var newestFirst bool
	var since cli.TimeFlag
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use:   "audit",
		Short: "Print the audit trail of IAM changes and rejected calls",
		Long: `Print changes and rejected calls, oldest first. You see the events for resources on which
you have the permission audit-trails.events.list, for example with the role auditor. With
--json, the output has the format of Yandex Cloud's audit logs.`,
		Example: "  pemba iam audit --resource folder/acme/shop/production --since 168h",
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		request := &iamv1.ListAuditEventsRequest{PageSize: pageSize, StartTime: since.Proto(), NewestFirst: newestFirst}
		if subjectFlag != "" {
			subject, err := parseSubjectID(subjectFlag)
			if err != nil {
				return err
			}
			request.SubjectId = subject.GetId()
		}
		if resourceFlag != "" {
			var err error
			request.Resource, err = parseResource(resourceFlag)
			if err != nil {
				return err
			}
		}

		missing := ""
		err := printRows(env.IO, "TIME EVENT STATUS BY RESOURCE", func(token string) ([]*iamv1.AuditEvent, string, error) {
			request.PageToken = token
			r, err := newAdmin(s).ListAuditEvents(ctx, request)
			if len(r.GetUnreachableNodeIds()) > 0 {
				missing = strings.Join(r.GetUnreachableNodeIds(), ", ")
			}
			return r.GetEvents(), r.GetNextPageToken(), err
		}, eventCells)
		if missing != "" {
			cli.PrintProblem(env.Err, "calls that these members have rejected are missing, because they are not responding: "+missing)
		}
		return err
	})

	resourceArg.addFlag(cmd, &resourceFlag, "resource", "only events for this %s and everything below it")
	argument{placeholder: "CALLER", resolve: resolver.subject}.addFlag(cmd, &subjectFlag, "caller",
		"only calls by this %s, written as a subject; includes calls that impersonate another account")
	cmd.Flags().BoolVar(&newestFirst, "newest-first", false, "begin with the newest event")
	cmd.Flags().Var(&since, "since", "only events at or after this `TIME`: 2h ago, or for example 2026-05-04T12:00:00Z")
	return cmd
}

// eventCells returns the table row for an audit event.
func eventCells(e *iamv1.AuditEvent) []any {
	caller := "system"
	if auth := e.GetAuthentication(); auth != nil {
		caller = strings.TrimSpace(auth.GetSubjectId() + " " + auth.GetSubjectName())
		if caller == "" {
			caller = "unknown"
		}
	}
	resource := ""
	if path := e.GetResourceMetadata().GetPath(); len(path) > 0 {
		last := path[len(path)-1]
		resource = last.GetResourceType() + "/" + last.GetResourceId()
	}
	return []any{timeText(e.GetEventTime()), strings.TrimPrefix(e.GetEventType(), "yandex.cloud.audit."), statusCell(e.GetEventStatus(), "DONE"), caller, resource}
}
