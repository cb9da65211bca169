// The Access page lists who has a permission on an object, and which objects a subject has access to.

import { Users } from "lucide-react";
import { refresh } from "../api/engine";
import { useQuestion, useRead, useSession } from "../api/session";
import { AccessList, list, type Listing } from "../tuples/AccessList";
import { IdField, NameField, RelationField, remember } from "../tuples/fields";
import { parseObject, parseParts, parseSubject, subjectTypesOf, usersetsOf } from "../tuples/names";
import { Button } from "../ui/Button";
import { Form } from "../ui/fields";
import { useFields } from "../ui/hooks";
import { Card, Page, Tabs } from "../ui/layout";
import { Empty, Loaded } from "../ui/states";
import { UsersetHint } from "./Ask";

export function Access() {
  const { tenant, types } = useSession();
  const [question, go] = useQuestion("access", "list", "subject", "object", "permission", "type");
  const [values, field] = useFields(question);
  const isReach = question.list === "objects";
  const [people = ""] = subjectTypesOf(types);
  const kinds = isReach
    ? types.filter((t) => t.relations.length).map((t) => ({ value: t.name }))
    : [...subjectTypesOf(types).map((value) => ({ value })), ...usersetsOf(types).map((value) => ({ value, detail: "groups" }))];
  function submit() {
    remember(tenant, isReach ? values.subject : values.object);
    if (JSON.stringify(values) === JSON.stringify(question)) refresh();
    else go(values);
  }
  const { permission } = question;
  const kind = question.type || (isReach ? "" : people);
  const [subject, object] = [parseSubject(question.subject), parseObject(question.object)];
  const listing: Listing | undefined = isReach ? subject && { subject, permission, kind } : object && { object, permission, kind };
  const type = (
    <NameField
      label={isReach ? "Type of the objects" : "Type of the subjects"}
      options={kinds}
      isRequired={isReach || !people}
      placeholder={isReach ? "" : people}
      {...field("type")}
    />
  );
  const content = (
    <>
      <Card>
        <Form className="fields" onSubmit={submit}>
          {isReach ? (
            <IdField label="Subject" subject isRequired {...field("subject")} />
          ) : (
            <IdField label="Object" isRequired {...field("object")} />
          )}
          <RelationField
            label="Permission"
            type={isReach ? values.type : parseParts(values.object).type}
            isRequired
            placeholder="view"
            {...field("permission")}
          />
          {type}
          <Button type="submit" variant="primary">
            List
          </Button>
        </Form>
      </Card>
      {isReach && <UsersetHint subject={question.subject} link={(subject) => ["access", { ...question, subject }]} />}
      {listing && permission && kind ? (
        <Result key={JSON.stringify(listing)} listing={listing} />
      ) : (
        <Empty
          icon={Users}
          title={
            isReach ? "List everything that a subject can view, edit or delete." : "List everybody who can view, edit or delete an object."
          }
        />
      )}
    </>
  );
  return (
    <Page title="Access" description="Who can do this, and what can somebody reach?">
      <Tabs
        label="Lists"
        value={question.list}
        onChange={(list) => go({ list })}
        tabs={[
          { id: "subjects", label: "Subjects of an object", content },
          { id: "objects", label: "Objects of a subject", content },
        ]}
      />
    </Page>
  );
}

/** Shows the list. Groups usually have access as usersets, so if no "team" has access itself, this lists "team#member" instead. */
function Result({ listing }: { listing: Listing }) {
  const { types, schema, can } = useSession();
  const kinds = [listing.kind, ...(listing.object ? usersetsOf(types, listing.kind) : [])];
  const query = useRead(
    ["kind", listing, kinds],
    async (tenant, options) => {
      if (kinds.length > 1)
        for (const kind of kinds) if ((await list(tenant, { ...listing, kind }, { limit: 1 }, options)).rows.length) return kind;
      return listing.kind;
    },
    { enabled: !can("read") || Boolean(schema.data ?? schema.error) },
  );
  return <Loaded query={query}>{(kind) => <AccessList listing={{ ...listing, kind }} />}</Loaded>;
}
