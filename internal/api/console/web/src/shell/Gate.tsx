// Guards for the pages that use an API key. They check that there is a key, that it has the right scopes, and that a schema exists.

import { Code } from "@connectrpc/connect";
import { useMutation } from "@tanstack/react-query";
import { FileCode, Lock } from "lucide-react";
import { useState, type ReactNode } from "react";
import { Link, Outlet } from "react-router";
import { key, refresh } from "../api/engine";
import { identify, useSession, type Scope } from "../api/session";
import { failureOf, queries } from "../api/transport";
import { Command } from "../tuples/parts";
import { Button } from "../ui/Button";
import { Dialog } from "../ui/Dialog";
import { Form, TextField } from "../ui/fields";
import { Card, Page } from "../ui/layout";
import { Alert, Empty, ErrorAlert, Loaded, SignInContext } from "../ui/states";
import { sentence } from "../ui/text";

/** Shows the page once the server has identified the caller. Entering a new key does not reset the page. */
export function Gate() {
  const { identity, tenant } = useSession();
  const [isAsking, setAsking] = useState(false);
  if (identity.data) {
    return (
      <SignInContext value={() => setAsking(true)}>
        <Outlet key={tenant} />
        {isAsking && (
          <Dialog title="Enter a key" onClose={() => setAsking(false)}>
            <KeyForm onDone={() => setAsking(false)} />
          </Dialog>
        )}
      </SignInContext>
    );
  }
  const needsKey = identity.error && [Code.Unauthenticated, Code.PermissionDenied].includes(failureOf(identity.error).code);
  if (!needsKey) return <Page title="Console">{<Loaded query={identity}>{() => null}</Loaded>}</Page>;
  return (
    <div className="narrow">
      <Page title="Sign in" description="This server requires a key.">
        <Card>
          <KeyForm rejection={key.get() ? identity.error : undefined} />
        </Card>
      </Page>
    </div>
  );
}

export function KeyForm({ rejection, onDone }: { rejection?: unknown; onDone?: () => void }) {
  const [text, setText] = useState("");
  const signIn = useMutation({
    mutationFn: identify,
    onSuccess(identity, entered) {
      key.set(entered);
      queries.setQueryData(["identity"], identity);
      refresh();
      onDone?.();
    },
  });
  const error = signIn.isIdle ? rejection : signIn.error;
  const isRejected = Boolean(error) && failureOf(error).code === Code.Unauthenticated;
  const validate = (text: string) =>
    /^\s*[!-~]+\s*$/.test(text) ? undefined : "Enter the key. It has only ASCII characters and no spaces.";
  return (
    <Form className="stack" onSubmit={() => signIn.mutate(text.trim())}>
      <TextField
        label="Key"
        type="password"
        autoFocus
        value={text}
        onChange={setText}
        validate={validate}
        description="It stays in this tab and is never part of a link."
      />
      {isRejected ? (
        <Alert tone="bad">The server rejected the key. {sentence(failureOf(error).message)}</Alert>
      ) : (
        <ErrorAlert error={error} />
      )}
      <Button type="submit" variant="primary" isPending={signIn.isPending}>
        Use the key
      </Button>
    </Form>
  );
}

/** Shows a page, or explains why it cannot be used. The API key must have at least one of the scopes. */
export function Requires({ title, scopes, schema, children }: { title: string; scopes: Scope[]; schema?: boolean; children: ReactNode }) {
  const session = useSession();
  if (!scopes.some(session.can)) {
    return (
      <Page title={title}>
        <Empty icon={Lock} title="Your key may not use this page.">
          It needs the scope {scopes.join(" or ")}.
        </Empty>
      </Page>
    );
  }
  if (!schema || !session.schema.error || failureOf(session.schema.error).reason !== "NO_SCHEMA") return children;
  return (
    <Page title={title}>
      <Empty icon={FileCode} title="There is no schema yet.">
        <p>A schema declares the types of your application and who may do what.</p>
        <Link className="button primary" to={session.href(session.isPlayground ? "play" : "schema")}>
          Write a schema
        </Link>
        {!session.isPlayground && (
          <>
            <p>Or load an example with its tuples:</p>
            <Command words={["import", "examples/docs.yaml"]} />
          </>
        )}
      </Empty>
    </Page>
  );
}
