// Labelled fields for forms.

import { ChevronsUpDown } from "lucide-react";
import { useContext, useState, type ReactNode } from "react";
import * as Aria from "react-aria-components";
import { shorten, visible } from "./text";

export interface FieldProps {
  label: string;
  hideLabel?: boolean;
  value: string;
  onChange: (value: string) => void;
  placeholder?: string;
  description?: ReactNode;
  isRequired?: boolean;
  isDisabled?: boolean;
  autoFocus?: boolean;
  /** Returns what is wrong with a value. The form shows it when it is submitted. */
  validate?: (value: string) => string | undefined;
}

/** An entry of a list. Its label is its value unless it has one. */
export interface Option {
  value: string;
  label?: ReactNode;
  detail?: ReactNode;
}

const verbatim = { autoComplete: "off", autoCapitalize: "off", spellCheck: false };

function Frame({
  label,
  hideLabel,
  description,
  children,
}: Pick<FieldProps, "label" | "hideLabel" | "description"> & { children: ReactNode }) {
  return (
    <>
      <Aria.Label className={hideLabel ? "sr-only" : "label"}>{label}</Aria.Label>
      {children}
      {description && <Aria.Text slot="description">{description}</Aria.Text>}
      <Aria.FieldError className="field-error" />
    </>
  );
}

function Options({ options, empty }: { options: Option[]; empty?: string }) {
  return (
    <Aria.Popover className="popover" placement="bottom start" offset={4}>
      <Aria.ListBox className="options" renderEmptyState={() => <p className="muted">{empty}</p>}>
        {options.map((o) => (
          <Aria.ListBoxItem key={o.value} id={o.value} textValue={typeof o.label === "string" ? o.label : o.value} className="option">
            <span>{o.label ?? shorten(visible(o.value), 60)}</span>
            {o.detail && <small>{o.detail}</small>}
          </Aria.ListBoxItem>
        ))}
      </Aria.ListBox>
    </Aria.Popover>
  );
}

/** A text field; with rows, one of several lines. */
export function TextField({ label, hideLabel, description, placeholder, rows, ...props }: FieldProps & { rows?: number; type?: string }) {
  return (
    <Aria.TextField {...props} className="field">
      <Frame {...{ label, hideLabel, description }}>
        {rows ? <Aria.TextArea {...verbatim} {...{ rows, placeholder }} /> : <Aria.Input {...verbatim} placeholder={placeholder} />}
      </Frame>
    </Aria.TextField>
  );
}

/** A choice of one option. */
export function Select({ label, hideLabel, description, options, onChange, validate: _, ...props }: FieldProps & { options: Option[] }) {
  return (
    <Aria.Select {...props} onChange={(key) => key !== null && onChange(String(key))} className="field">
      <Frame {...{ label, hideLabel, description }}>
        <Aria.Button className="select">
          <Aria.SelectValue />
          <ChevronsUpDown />
        </Aria.Button>
      </Frame>
      <Options options={options} />
    </Aria.Select>
  );
}

type ComboProps = FieldProps & {
  /** Completions of the value; the caller filters them. One that ends with ":" or "#" is only a beginning. */
  options: Option[];
  /** What the list says without options. */
  empty?: string;
  onChoose?: (value: string) => void;
  onFocusChange?: (isFocused: boolean) => void;
};

/** A text field with completions. It accepts any text, and Enter submits its form. */
export function ComboField({ label, hideLabel, description, placeholder, options, empty = "No suggestions", ...rest }: ComboProps) {
  const { value, onChange, onChoose, validate, ...props } = rest;
  const [chosen, setChosen] = useState<string | null>(null); // a new choice closes the list
  return (
    <Aria.ComboBox
      {...props}
      className="field"
      allowsCustomValue
      allowsEmptyCollection
      defaultFilter={() => true}
      inputValue={value}
      onInputChange={(text) => (setChosen(null), onChange(text))}
      value={chosen}
      onChange={(key) => {
        if (typeof key !== "string" || key === chosen) return;
        onChange(key);
        if (/[:#]$/.test(key)) return;
        setChosen(key);
        onChoose?.(key);
      }}
      validate={() => validate?.(value)}
    >
      <Frame {...{ label, hideLabel, description }}>
        <ComboInput placeholder={placeholder} />
      </Frame>
      <Options options={options} empty={empty} />
    </Aria.ComboBox>
  );
}

function ComboInput({ placeholder }: { placeholder?: string }) {
  const state = Aria.useSlottedContext(Aria.InputContext);
  const list = useContext(Aria.ComboBoxStateContext)!;
  return (
    <Aria.Input
      {...verbatim}
      placeholder={placeholder}
      onClick={() => list.open(null, "input")}
      onKeyDownCapture={(e) => {
        if (e.key !== "Enter" || e.nativeEvent.isComposing || state?.["aria-activedescendant"]) return;
        e.preventDefault(); // with an open list, React Aria would only close it
        e.currentTarget.form?.requestSubmit();
      }}
    />
  );
}

export function Checkbox({ children, value, onChange }: { children: ReactNode; value: boolean; onChange: (value: boolean) => void }) {
  return (
    <label className="checkbox">
      <input type="checkbox" checked={value} onChange={(e) => onChange(e.target.checked)} />
      {children}
    </label>
  );
}

/** A form that calls onSubmit if its fields are valid. */
export function Form({ onSubmit, ...props }: Omit<Aria.FormProps, "onSubmit"> & { onSubmit: () => void }) {
  return <Aria.Form {...props} onSubmit={(e) => (e.preventDefault(), e.stopPropagation(), onSubmit())} />;
}
