// The fields that the forms for connections, sources and sinks share.

import { Plus, X } from "lucide-preact";
import { Button, Field } from "../../ui/controls";
import { isSecret, type Option } from "./statements";
import type { OptionField, Values } from "./systems";

interface Edited<T> {
  value: T;
  onValue: (value: T) => void;
}

const SECRET_FORMS = {
  "": { title: "In Daybook", noun: "", hint: "Daybook stores it encrypted. Backups do not have the key." },
  _file: {
    title: "In a file on the server",
    noun: " file",
    hint: "A file in the directory of the setting secrets.directory.",
  },
  _env: {
    title: "In an environment variable",
    noun: " variable",
    hint: "The setting secrets.environment must allow it.",
  },
};

export interface Secret {
  suffix: keyof typeof SECRET_FORMS;
  text: string;
}

export const NO_SECRET: Secret = { suffix: "", text: "" };

export function NameField(props: Edited<string> & { placeholder: string }) {
  return <Field label="Name" pattern="[\w\-]{1,63}" hint="Letters, digits, _ and -" required {...props} />;
}

export function OptionFields({ fields, value, onValue }: Edited<Values> & { fields: OptionField[] }) {
  return (
    <>
      {fields.map(({ name, ...field }) => (
        <Field
          key={name}
          {...field}
          value={value[name] ?? ""}
          onValue={(text) => onValue({ ...value, [name]: text })}
        />
      ))}
    </>
  );
}

/** Omits what was typed into fields that are no longer shown. */
export function optionsOf(fields: OptionField[], values: Values): Option[] {
  return fields.map(({ name }) => [name, values[name] ?? ""]);
}

export function SecretFields({ label, value, onValue }: Edited<Secret> & { label: string }) {
  const { noun, hint } = SECRET_FORMS[value.suffix];
  return (
    <div class="columns">
      <Field
        key={value.suffix}
        label={label + noun}
        hint={hint}
        type={value.suffix ? undefined : "password"}
        autocomplete="new-password"
        value={value.text}
        onValue={(text) => onValue({ ...value, text })}
      />
      <Field
        label="Where it is kept"
        options={Object.entries(SECRET_FORMS).map(([suffix, { title }]) => [suffix, title] as const)}
        value={value.suffix}
        // A typed password must not become the name of a file, which is shown.
        onValue={(suffix) => onValue({ suffix: suffix as Secret["suffix"], text: "" })}
      />
    </div>
  );
}

export function OtherOptions({ value: options, onValue }: Edited<Option[]>) {
  function row([name, value]: Option, index: number) {
    // A secret must not become visible because its option gets another name.
    const rename = (next: string) =>
      onValue(options.with(index, [next, isSecret(name) && !isSecret(next) ? "" : value]));
    return (
      <div class="field-row">
        <Field label="Option" value={name} onValue={(text) => rename(text.trim().toLowerCase())} required />
        <Field
          label="Value"
          type={isSecret(name) ? "password" : undefined}
          rows={/^tls_(ca|certificate|key)$/.test(name) ? 3 : undefined}
          value={value}
          onValue={(text) => onValue(options.with(index, [name, text]))}
          required
        />
        <Button icon={X} label="Remove the option" onClick={() => onValue(options.toSpliced(index, 1))} />
      </div>
    );
  }
  return (
    <>
      {options.map(row)}
      <div>
        <Button icon={Plus} onClick={() => onValue([...options, ["", ""]])}>
          Add an option
        </Button>
      </div>
    </>
  );
}
