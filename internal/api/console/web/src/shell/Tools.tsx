// The bar above the pages that use an API key. It has the search field, the choice of tenant and the caller's name.

import { KeyRound, Search as SearchIcon } from "lucide-react";
import { useState } from "react";
import { useLocation, useNavigate } from "react-router";
import { api, key } from "../api/engine";
import { useSession } from "../api/session";
import { failureOf } from "../api/transport";
import { IdField, NameField } from "../tuples/fields";
import { parseParts } from "../tuples/names";
import { Button } from "../ui/Button";
import { Dialog } from "../ui/Dialog";
import { Form, Select, type Option } from "../ui/fields";
import { useFields } from "../ui/hooks";
import { Facts } from "../ui/layout";
import { shorten, Time, visible } from "../ui/text";
import { toast } from "../ui/Toast";
import { KeyForm } from "./Gate";

export function Tools() {
  const { identity, can } = useSession();
  if (!identity.data) return null;
  return (
    <>
      {can("read") && <Search />}
      <TenantPicker />
      {identity.data.caller.credential && <Caller />}
    </>
  );
}

function Search() {
  const { tenant, types, href } = useSession();
  const navigate = useNavigate();
  const [text, setText] = useState("");
  async function open(name: string) {
    const parts = parseParts(name);
    // A colon does not prove that the name begins with a type, because IDs may contain colons too.
    const hasType = name.includes(":") && types.some((t) => t.name === parts.type);
    const found = hasType ? parts : (await api.tuples.completeId({ tenant, idPrefix: name, limit: 1 })).objects[0];
    if (!found) return toast("No suggestion matches. Enter the whole ID as type:id.");
    document.querySelector("main")!.focus();
    setText("");
    navigate(found.id ? href("object", { id: `${found.type}:${found.id}` }) : href("tuples", { object: found.type }));
  }
  const search = (name: string) => void (name && open(name).catch((e) => toast(failureOf(e).message)));
  return (
    <Form className="search" role="search" onSubmit={() => search(text.trim())}>
      <SearchIcon />
      <IdField
        label="Search for an ID"
        hideLabel
        partial
        placeholder="Search for an ID"
        value={text}
        onChange={setText}
        onChoose={search}
      />
      <kbd aria-hidden>Ctrl K</kbd>
    </Form>
  );
}

function TenantPicker() {
  const { identity, tenant, href } = useSession();
  const navigate = useNavigate();
  const page = useLocation().pathname.slice(1);
  const [values, field] = useFields({ tenant });
  const options: Option[] = identity.data!.tenants.map((t) =>
    t.storeName ? { value: t.name, label: visible(t.storeName), detail: t.name } : { value: t.name },
  );
  if (!options.some((o) => o.value === tenant)) options.unshift({ value: tenant });
  if (options.length === 1 && tenant === "default") return null;
  const choose = (tenant: string) => void navigate(href(page === "object" ? "ask" : page, { tenant }));
  return (
    <Form className="tenant" onSubmit={() => choose(values.tenant)}>
      {options.length <= 30 ? (
        <Select label="Tenant" options={options} value={tenant} onChange={choose} />
      ) : (
        <NameField label="Tenant" options={options} onChoose={choose} {...field("tenant")} />
      )}
    </Form>
  );
}

function Caller() {
  const { caller } = useSession().identity.data!;
  const [dialog, setDialog] = useState<"about" | "key">();
  const close = () => setDialog(undefined);
  return (
    <div className="caller">
      <Button variant="quiet" icon={KeyRound} onPress={() => setDialog("about")}>
        <span>{shorten(visible(caller.name), 24) || "Key"}</span>
      </Button>
      {dialog && (
        <Dialog title={dialog === "key" ? "Enter a key" : "Your key"} onClose={close}>
          {dialog === "key" ? (
            <KeyForm onDone={close} />
          ) : (
            <>
              <Facts
                facts={{
                  Name: visible(caller.name),
                  Scopes: caller.scopes.join(", "),
                  Tenants: caller.tenants.join(", ") || "All",
                  Expires: <Time value={caller.expireTime} absent="Never" />,
                }}
              />
              <div className="dialog-actions">
                <Button onPress={() => setDialog("key")}>Use another key</Button>
                {key.get() && <Button onPress={() => (key.set(undefined), location.reload())}>Sign out</Button>}
              </div>
            </>
          )}
        </Dialog>
      )}
    </div>
  );
}
