// The sign-in form. It exchanges the credentials for a cookie that scripts cannot read, and stores nothing.

import { useState } from "preact/hooks";
import { useAction, useGet } from "../api/hooks";
import { request, session } from "../api/request";
import type { OidcStatus, Session } from "../api/types";
import { Button, Field, type FormValues, submitted } from "../ui/controls";
import { ErrorNotice, Notice } from "../ui/states";
import { Brand } from "./sidebar";
import { beginSingleSignOn, singleSignOnError } from "./single-sign-on";

export function SignIn() {
  const [withToken, setWithToken] = useState(false);
  const { busy, error, run } = useAction();
  const hasProvider = useGet<OidcStatus>("oidc", {}, 0).data?.enabled;

  async function signIn(values: FormValues) {
    singleSignOnError.value = undefined;
    const pair = new TextEncoder().encode(`${values("user")}:${values("password")}`);
    const authorization = withToken
      ? `Bearer ${values("token").trim()}`
      : `Basic ${btoa(String.fromCharCode(...pair))}`;
    session.value = await request<Session>("POST", "session", { headers: { authorization } });
  }
  return (
    <main class="sign-in">
      <Brand />
      <form class="card stack" onSubmit={submitted((values) => run(() => signIn(values)))}>
        <div>
          <h1>Sign in</h1>
          <p class="muted">
            {hasProvider ? "Use the account of your organization." : "Use the same user as for Kafka and SQL."}
          </p>
        </div>
        {!isSecureContext && (
          <Notice tone="warning">
            This connection is not encrypted, so others on the network can read your credentials.
          </Notice>
        )}
        {hasProvider && <SingleSignOn />}
        {withToken ? (
          <Field label="API token or JWT" name="token" type="password" required />
        ) : (
          <>
            <Field label="User" name="user" autocomplete="username" required />
            <Field label="Password" name="password" type="password" autocomplete="current-password" required />
          </>
        )}
        <ErrorNotice error={error} />
        <Button type="submit" kind={hasProvider ? undefined : "primary"} aria-busy={busy}>
          Sign in
        </Button>
        <Button kind="quiet" onClick={() => setWithToken(!withToken)}>
          Use a {withToken ? "password" : "token"} instead
        </Button>
      </form>
    </main>
  );
}

function SingleSignOn() {
  const { busy, error, run } = useAction();
  return (
    <>
      <Button kind="primary" aria-busy={busy} onClick={() => run(beginSingleSignOn)}>
        Continue with single sign-on
      </Button>
      <ErrorNotice error={error ?? singleSignOnError.value} />
      <p class="muted">Or use the same user as for Kafka and SQL.</p>
    </>
  );
}
