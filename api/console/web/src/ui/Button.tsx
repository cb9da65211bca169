import { Check, Copy, type LucideIcon } from "lucide-react";
import { useState, type ReactNode } from "react";
import { Button as AriaButton, type ButtonProps } from "react-aria-components";
import { failureOf } from "../api/transport";
import { visible } from "./text";
import { toast } from "./Toast";

type Props = Omit<ButtonProps, "children" | "className"> & {
  variant?: "primary" | "danger" | "quiet";
  small?: boolean;
  icon?: LucideIcon;
  children?: ReactNode;
};

/** A button. One that has only an icon needs an aria-label. */
export function Button({ variant, small, icon: Icon, children, isPending, ...props }: Props) {
  // Do not pass isPending to React Aria. It would leave a screen reader announcement that refers to the button after its dialog has closed.
  const pending = isPending && ({ "aria-disabled": true, type: "button", onPress: undefined } as const);
  return (
    <AriaButton {...props} {...pending} className={["button", variant, small && "small", !children && "icon"].filter(Boolean).join(" ")}>
      {isPending ? <span className="spinner" /> : Icon && <Icon />}
      {children}
    </AriaButton>
  );
}

/** Copies a text, or what a function returns. */
export function CopyButton({ text, icon = Copy, ...props }: Props & { text: string | (() => string | Promise<string>) }) {
  const [isCopied, setCopied] = useState(false);
  async function copy() {
    const value = typeof text === "string" ? text : await text();
    try {
      await navigator.clipboard.writeText(value);
      setCopied(true);
      toast("Copied.");
      setTimeout(() => setCopied(false), 1500);
    } catch {
      prompt("Copy this text:", value); // browsers allow the clipboard only over HTTPS and on localhost
    }
  }
  return (
    <Button {...props} icon={isCopied ? Check : icon} onPress={() => copy().catch((e) => toast(`Not copied: ${failureOf(e).message}`))} />
  );
}

/** Shows a text in a box with a button that copies it. */
export function Copyable({ text, label }: { text: string; label: string }) {
  return (
    <div className="copyable">
      <code>{visible(text)}</code>
      <CopyButton text={text} variant="quiet" small aria-label={label} />
    </div>
  );
}

/** Saves a text as a file. */
export function download(name: string, text: string, type: string) {
  const href = URL.createObjectURL(new Blob([text], { type }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
