// The Review page lists who has which permission on an object, or which permissions a subject has, and why.

import { useMutation } from "@tanstack/react-query";
import { ClipboardCheck, Download, X } from "lucide-react";
import { useMemo, useState } from "react";
import { Link } from "react-router";
import { api, exactly, latest, refresh } from "../api/engine";
import { useQuestion, useRead, useSession } from "../api/session";
import { merged } from "../api/transport";
import {
  ReviewResponseSchema,
  type ReviewLine,
  type ReviewResponse,
  type ReviewRow,
  type ReviewTuple,
} from "../gen/pemba/v1/review_service_pb";
import { IdField, RelationField, remember } from "../tuples/fields";
import { nameOf, parseSubject, type Named } from "../tuples/names";
import { DecisionBadge, Id, TupleLine } from "../tuples/parts";
import { Incomplete, isCountedIn, Summary } from "../tuples/Summary";
import { Button, download } from "../ui/Button";
import { Checkbox, Form, Select, TextField } from "../ui/fields";
import { useFields } from "../ui/hooks";
import { Badge, Card, Page, Table } from "../ui/layout";
import { usePaged } from "../ui/Pager";
import { Alert, Empty, ErrorAlert, Loaded, Loading } from "../ui/states";
import { count, Name, number, sentence, Time, utc, visible } from "../ui/text";

export function Review() {
  const { tenant, can } = useSession();
  const [question, go] = useQuestion("review", "id", "permission", "as");
  const [values, field] = useFields(question);
  const target = parseSubject(question.id);
  function submit() {
    remember(tenant, values.id);
    if (JSON.stringify(values) === JSON.stringify(question)) refresh();
    else go(values);
  }
  return (
    <Page title="Review" description="Who has access, why, since when and on whose word?">
      <Card>
        <Form className="stack tight" onSubmit={submit}>
          <div className="fields">
            <IdField label="Object or subject" subject isRequired {...field("id")} />
            <RelationField label="Permission" type="" placeholder="All" {...field("permission")} />
            <Button type="submit" variant="primary">
              Review
            </Button>
          </div>
          <Checkbox value={values.as === "subject"} onChange={(isSubject) => field("as").onChange(isSubject ? "subject" : "")}>
            Show what it has access to, even if it is also an object
          </Checkbox>
        </Form>
      </Card>
      {!can("read") ? (
        <Alert tone="warn">A review needs the scopes read and check.</Alert>
      ) : target ? (
        <Result key={JSON.stringify(question)} target={target} permission={question.permission} asSubject={question.as === "subject"} />
      ) : (
        <Empty icon={ClipboardCheck} title="Review a document, a group or a person, and export the result for an auditor." />
      )}
    </Page>
  );
}

function Result(request: { target: Named; permission: string; asSubject: boolean }) {
  const { tenant } = useSession();
  const [line, setLine] = useState<ReviewLine>();
  // The summary arrives before the server searches the audit trail for the authors of the rows.
  const [summary, setSummary] = useState<ReviewResponse>();
  const query = useRead(["review", request], (tenant, options) =>
    merged(ReviewResponseSchema, api.reviews.review({ tenant, ...request, consistency: latest, authors: true }, options), (part, whole) => {
      if (part.summary.length) setSummary({ ...whole });
    }),
  );
  const subject = visible(nameOf(request.target));
  const save = useMutation({
    async mutationFn(token: string) {
      const stream = api.reviews.review({ tenant, ...request, consistency: exactly(token), authors: true, csv: true });
      const { csv, decisionTime } = await merged(ReviewResponseSchema, stream);
      const name = `review-${nameOf(request.target)}-${utc(decisionTime!).slice(0, 10)}.csv`.replace(/[^\w.-]/g, "-");
      download(name, await new Blob(csv as BlobPart[]).text(), "text/csv");
    },
  });
  return (
    <Loaded query={{ data: query.data ?? summary, error: query.error, refetch: query.refetch }} label="Reviewing">
      {(review) => (
        <>
          <Incomplete review={review} />
          {review.unknown && <Alert tone="warn">{sentence(review.unknown)} It has only the access that wildcards give.</Alert>}
          <Card
            title={review.isSubject ? `What ${subject} has access to` : `Who has access to ${subject}`}
            description={`As of ${utc(review.decisionTime!)}. Choose a line to see its rows.`}
            actions={
              <Button icon={Download} isPending={save.isPending} onPress={() => save.mutate(review.token)}>
                Download CSV
              </Button>
            }
          >
            <ErrorAlert error={save.error} />
            {review.summary.length > 0 ? (
              <Summary review={review} onChoose={setLine} />
            ) : (
              <Empty title={review.incomplete ? "Nothing was found before the review stopped." : "There is no access."} />
            )}
          </Card>
          {!query.data && <Loading label="Reading the rows" />}
          {query.data && review.rows.length > 0 && <Rows review={review} line={line} onClear={() => setLine(undefined)} />}
        </>
      )}
    </Loaded>
  );
}

const orders = { id: "ID", permission: "Permission", path: "Direct grants and wildcards first", time: "Newest first", expiry: "Expiry" };

function Rows({ review, line, onClear }: { review: ReviewResponse; line?: ReviewLine; onClear: () => void }) {
  const [{ filter, order }, field] = useFields({ filter: "", order: "path" });
  const rows = useMemo(() => {
    const granting = (row: ReviewRow) => row.paths.flatMap((p) => review.tuples[p.tuples[0]] ?? []);
    const idOf = (row: ReviewRow) => nameOf(review.isSubject ? row.object! : row.subject!);
    const textOf = (row: ReviewRow) =>
      [idOf(row), row.permission, row.note, ...granting(row).map((t) => t.author)]
        .concat(row.paths.flatMap((p) => [p.via, ...p.tuples.map((i) => nameOf(review.tuples[i].tuple!.object!))]))
        .join("\n");
    const keyOf: (row: ReviewRow) => string | number = {
      id: idOf,
      permission: (row: ReviewRow) => row.permission,
      path: (row: ReviewRow) => (row.paths.length ? Math.min(...row.paths.map((p) => p.kind)) : 0),
      time: (row: ReviewRow) => -Math.max(0, ...granting(row).map((t) => Number(t.writeTime?.seconds ?? 0))),
      expiry: (row: ReviewRow) => Number(row.expires?.seconds ?? Infinity),
    }[order as keyof typeof orders];
    return review.rows
      .filter((row) => (!line || isCountedIn(line, row, review)) && (!filter || textOf(row).toLowerCase().includes(filter.toLowerCase())))
      .map((row) => ({ row, key: keyOf(row) }))
      .sort((a, b) => (a.key < b.key ? -1 : a.key > b.key ? 1 : 0))
      .map(({ row }) => row);
  }, [review, line, filter, order]);
  const [page, pager] = usePaged(rows, 25);
  return (
    <Card
      title={rows.length < review.rows.length ? `${number(rows.length)} of ${count(review.rows.length, "row")}` : count(rows.length, "row")}
      description={`Authors: ${review.authors}.`}
    >
      <div className="fields">
        <TextField label="Filter" placeholder="An ID, a group or an author" {...field("filter")} />
        <Select label="Sort by" options={Object.entries(orders).map(([value, label]) => ({ value, label }))} {...field("order")} />
        {line && (
          <Button icon={X} aria-label={`Remove the filter ${line.text}`} onPress={onClear}>
            {visible(`${line.permission}: ${line.via || line.text}`)}
          </Button>
        )}
      </div>
      <Table
        label="Rows"
        rows={page}
        rowKey={(row) => `${nameOf(row.object!)}#${row.permission}@${nameOf(row.subject!)}`}
        empty={<Empty title="No row matches." />}
        columns={[
          { header: review.isSubject ? "Object" : "Subject", cell: (row) => <Id of={review.isSubject ? row.object! : row.subject!} /> },
          { header: "Permission", cell: (row) => <Name>{row.permission}</Name> },
          { header: "Decision", cell: (row) => <DecisionBadge decision={row.decision} /> },
          { header: "Paths", cell: (row) => <Paths row={row} review={review} /> },
        ]}
      />
      {pager}
    </Card>
  );
}

/** Shows each path of a row in a few words, with the author of its granting tuple. It opens to show all its tuples. */
function Paths({ row, review }: { row: ReviewRow; review: ReviewResponse }) {
  const { href } = useSession();
  const ask = href("ask", { subject: nameOf(row.subject!), permission: row.permission, object: nameOf(row.object!) });
  const written = ({ tuple, author, writeTime, reason }: ReviewTuple, isMembership = false) =>
    writeTime && (
      <span className="muted">
        {isMembership && `added to ${visible(nameOf(tuple!.object!))} `}by {visible(author)} at <Time value={writeTime} />
        {reason && <>: “{visible(reason)}”</>}
      </span>
    );
  return (
    <div className="stack tight review-paths">
      {row.note && (
        <p>
          {sentence(row.note)} {row.subject!.id !== "*" && <Link to={ask}>See why</Link>}
        </p>
      )}
      {row.paths.map((path, i) => (
        <details key={i}>
          <summary>
            {visible(path.via)} {path.tuples.length > 0 && written(review.tuples[path.tuples[0]], path.tuples.length > 1)}
          </summary>
          <div className="stack tight well">
            {path.tuples.map((index, j) => (
              <div key={j}>
                <TupleLine tuple={review.tuples[index].tuple!} />
                {written(review.tuples[index])}
              </div>
            ))}
          </div>
        </details>
      ))}
      {row.morePaths && <span className="muted">There may be more paths.</span>}
      {row.expires && (
        <span>
          <Badge tone="warn">until {utc(row.expires)}</Badge>
        </span>
      )}
    </div>
  );
}
