// The Audit trail page shows who changed what, and which calls were refused.

import { timestampFromDate } from "@bufbuild/protobuf/wkt";
import { api, refresh } from "../api/engine";
import { usePages, useQuestion, useSession } from "../api/session";
import { collect } from "../api/transport";
import { AuditRecord_Kind as Kind, type AuditRecord } from "../gen/pemba/v1/audit_service_pb";
import { validateTime } from "../tuples/Change";
import { IdField } from "../tuples/fields";
import { parseObject, tupleText } from "../tuples/names";
import { TupleLine } from "../tuples/parts";
import { Button } from "../ui/Button";
import { Checkbox, Form, TextField } from "../ui/fields";
import { useFields } from "../ui/hooks";
import { Badge, Card, Page, Table, type Tone } from "../ui/layout";
import { Pager } from "../ui/Pager";
import { Alert, Empty, Loaded } from "../ui/states";
import { count, Lines, Name, sentence, Time, visible } from "../ui/text";

export function Audit() {
  const { identity } = useSession();
  const [question, go] = useQuestion("audit", "object", "caller", "since", "until", "all");
  const [values, field] = useFields(question);
  return (
    <Page
      title="Audit trail"
      description="Every change and every refused call, newest first."
      actions={
        !identity.data!.caller.tenants.length && (
          <Checkbox value={Boolean(question.all)} onChange={(all) => go({ ...values, all: all ? "1" : "" })}>
            The whole cluster
          </Checkbox>
        )
      }
    >
      <Card>
        <Form className="fields" onSubmit={() => (JSON.stringify(values) === JSON.stringify(question) ? refresh() : go(values))}>
          <IdField label="Object or subject" {...field("object")} />
          <TextField label="Caller" placeholder="Anybody" {...field("caller")} />
          <TextField label="From (UTC)" type="datetime-local" validate={validateTime} {...field("since")} />
          <TextField label="Before (UTC)" type="datetime-local" validate={validateTime} {...field("until")} />
          <Button type="submit">Filter</Button>
        </Form>
      </Card>
      <Card>
        <AuditTable filter={question} />
      </Card>
    </Page>
  );
}

const kinds: Record<Kind, [Tone, string]> = {
  [Kind.UNSPECIFIED]: ["neutral", "Other"],
  [Kind.WRITE]: ["info", "Write"],
  [Kind.CREATE_TENANT]: ["good", "Tenant created"],
  [Kind.DELETE_TENANT]: ["bad", "Tenant deleted"],
  [Kind.RECOVER]: ["warn", "Recovery"],
  [Kind.REFUSED]: ["bad", "Refused"],
  [Kind.GAP]: ["warn", "Records missing"],
  [Kind.REPLICATE]: ["neutral", "Replica"],
  [Kind.KEYS_FILE]: ["neutral", "Keys file"],
  [Kind.EXPORT]: ["neutral", "Export"],
  [Kind.BACKUP]: ["neutral", "Backup"],
  [Kind.CREDENTIAL]: ["neutral", "Credential"],
  [Kind.TIME_CHANGE]: ["warn", "Time changed"],
  [Kind.SNAPSHOT]: ["neutral", "Snapshot"],
};

const timeOf = (text?: string) => (text ? timestampFromDate(new Date(text + "Z")) : undefined);

/** Shows the audit trail, one page at a time. If filter.all is set, it includes the records of all tenants. */
export function AuditTable({ filter }: { filter: Partial<Record<"object" | "caller" | "since" | "until" | "all", string>> }) {
  const query = usePages<{ records: AuditRecord[]; missing: string[]; next: string }>(["audit", filter], async (tenant, options, from) => {
    // Send malformed input as a type, so that the server reports what is wrong with it.
    const object = filter.object ? (parseObject(filter.object) ?? { type: filter.object }) : undefined;
    const request = {
      tenant: filter.all ? "" : tenant,
      object,
      caller: filter.caller,
      since: timeOf(filter.since),
      until: timeOf(filter.until),
    };
    const [page] = await collect(api.audit.readAuditTrail({ ...request, from, newestFirst: true, limit: 25, maxTuples: 3 }, options));
    return { records: page.records, missing: page.missingNodes, next: page.complete ? "" : page.token };
  });
  return (
    <>
      <Loaded query={query}>
        {({ records, missing, next }) => (
          <>
            {missing.length > 0 && (
              <Alert tone="warn">Refused calls are missing from nodes that do not answer: {visible(missing.join(", "))}.</Alert>
            )}
            <Table
              label="Audit trail"
              rows={records}
              rowKey={(r) => r.id}
              empty={
                next ? (
                  <Empty title="The search is not finished.">
                    This part of the trail has no such record. The next page goes further back.
                  </Empty>
                ) : (
                  <Empty title={query.pager.index ? "There are no earlier records." : "The audit trail has no such record."} />
                )
              }
              columns={[
                { header: "Time", cell: (r) => <Time value={r.time} /> },
                {
                  header: "Caller",
                  cell: (r) => (
                    <span className="words" title={r.address}>
                      {visible(r.caller || r.address) || "–"}
                    </span>
                  ),
                },
                Boolean(filter.all) && { header: "Tenant", cell: (r) => <Name>{r.tenant}</Name> },
                { header: "Event", cell: (r) => <EventBadge kind={r.kind} /> },
                { header: "Details", cell: (r) => <Details record={r} /> },
              ]}
            />
          </>
        )}
      </Loaded>
      <Pager {...query.pager} />
    </>
  );
}

function EventBadge({ kind }: { kind: Kind }) {
  const [tone, text] = kinds[kind] ?? kinds[Kind.UNSPECIFIED];
  return <Badge tone={tone}>{text}</Badge>;
}

function Details({ record: r }: { record: AuditRecord }) {
  // Links lead into the current tenant, so only its records get links.
  const isHere = r.tenant === useSession().tenant;
  const more = [
    r.moreDeleted && `${count(r.moreDeleted, "more tuple")} deleted`,
    r.moreWritten && `${count(r.moreWritten, "more tuple")} written`,
  ].filter(Boolean);
  return (
    <div className="stack tight">
      {(
        [
          ["delete", r.deleted],
          ["add", r.written],
        ] as const
      ).flatMap(([change, tuples]) =>
        tuples.map((t, i) =>
          isHere ? (
            <TupleLine key={change + i} tuple={t} change={change} />
          ) : (
            <Name key={change + i} max={120}>{`${change} ${tupleText(t)}`}</Name>
          ),
        ),
      )}
      {more.length > 0 && <p className="muted">{more.join(", ")} by the same request</p>}
      {r.schema && (
        <details>
          <summary>New schema</summary>
          <Lines>{r.schema}</Lines>
        </details>
      )}
      {r.recordKeys.length > 0 && !r.written.length && (
        <p className="muted">
          Internal records: <Name max={160}>{r.recordKeys.join(" ")}</Name>
        </p>
      )}
      {r.refused && (
        <p>
          <Name max={80}>{r.refused.method}</Name> {r.refused.count > 1 && `${count(r.refused.count, "time")}. `}
          <span className="muted">{sentence(r.refused.message)}</span>
        </p>
      )}
      {r.timeChange && <p>{sentence(r.timeChange)}</p>}
      {r.keysFile && <p>{visible(r.keysFile.message)}</p>}
      {r.kind === Kind.GAP && <p>{`Revisions ${r.afterRevision + 1n} to ${r.revision}`}</p>}
    </div>
  );
}
