// Modal dialogs. The browser's own element traps the focus, closes on Escape and returns the focus afterwards.
// The open dialog belongs to the shell, so a refresh of the page behind it cannot discard what the user has typed.

import { signal } from "@preact/signals";
import { X } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { refresh, useAction } from "../api/hooks";
import { Button, type ButtonProps, Field, type FormValues, submitted } from "./controls";
import { ErrorNotice, notify } from "./states";

export const dialog = signal<VNode | null>(null);

export function closeDialog() {
  dialog.value = null;
}

export function DialogButton({ opens, ...button }: ButtonProps & { opens: VNode }) {
  return <Button {...button} onClick={() => (dialog.value = opens)} />;
}

export function Dialog({ title, wide, children }: { title: string; wide?: boolean; children: ComponentChildren }) {
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const modal = element.current!;
    modal.showModal();
    modal.querySelector<HTMLElement>("input, select, textarea")?.focus();
    return () => modal.close();
  }, []);

  return (
    <dialog ref={element} class={wide ? "wide" : ""} aria-label={title} onCancel={closeDialog}>
      <div class="dialog-title">
        <h2>{title}</h2>
        <Button kind="quiet" icon={X} label="Close" onClick={closeDialog} />
      </div>
      {children}
    </dialog>
  );
}

interface FormProps {
  title: string;
  verb: string;
  /** Returns the message that confirms the change, or the dialog to show next. */
  action: (values: FormValues) => Promise<string | VNode>;
  danger?: boolean;
  /** A name that the user must type, for a change that cannot be undone. */
  confirm?: string;
  disabled?: boolean;
  wide?: boolean;
  /** Stays visible beside the buttons. */
  footer?: ComponentChildren;
  children?: ComponentChildren;
}

export function FormDialog({ title, verb, action, danger, confirm, disabled, wide, footer, children }: FormProps) {
  const { busy, error, run } = useAction();
  const [typed, setTyped] = useState("");
  const isBlocked = disabled || (confirm !== undefined && typed !== confirm);

  async function submit(values: FormValues) {
    const opened = dialog.value;
    const outcome = await action(values).catch((error: Error) => {
      if (dialog.value !== opened) notify(error.message);
      throw error;
    });

    refresh();
    if (dialog.value === opened) closeDialog();
    if (typeof outcome === "string") notify(outcome);
    else dialog.value = outcome;
  }
  return (
    <Dialog title={title} wide={wide}>
      <form onSubmit={submitted((values) => run(() => submit(values)))}>
        <div class="padded stack">
          {children}
          {confirm && <Field label={`Type ${confirm} to confirm`} onValue={setTyped} />}
        </div>
        <div class="dialog-actions">
          <ErrorNotice error={error} />
          {footer}
          <span class="grow" />
          <Button onClick={closeDialog}>Cancel</Button>
          <Button type="submit" kind={danger || confirm ? "danger" : "primary"} disabled={isBlocked} aria-busy={busy}>
            {verb}
          </Button>
        </div>
      </form>
    </Dialog>
  );
}
