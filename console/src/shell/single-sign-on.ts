// The console's part of a sign-in by OpenID Connect: leaving for the provider, and returning from it with a code.

import { signal } from "@preact/signals";
import { Problem, request, session } from "../api/request";
import type { OidcRedirect } from "../api/types";

const SIGNED_OUT = "daybook.signed-out";
const consoleUrl = location.origin + location.pathname;
const viewKey = (state: string | null) => `daybook.view-before-sign-in.${state}`;

/** Why the return from the provider has not led to a session. */
export const singleSignOnError = signal<Error>();

/** Opens the page of the provider. */
export async function beginSingleSignOn() {
  const body = { console_url: consoleUrl, ask_again: localStorage.getItem(SIGNED_OUT) !== null };
  const { url, state } = await request<OidcRedirect>("POST", "oidc", { body });
  sessionStorage.setItem(viewKey(state), location.hash);
  location.assign(url);
}

/** Begins the session if the provider has just sent the browser here. Does nothing unless this tab began the sign-in. */
export async function finishSingleSignOn() {
  try {
    await exchangeCode();
  } catch (error) {
    singleSignOnError.value = error as Error;
    session.value = null;
  }
}

async function exchangeCode() {
  const returned = new URLSearchParams(location.search);
  const state = returned.get("state");
  const view = sessionStorage.getItem(viewKey(state));
  if (view === null) return;

  sessionStorage.removeItem(viewKey(state));
  history.replaceState(null, "", consoleUrl + view);
  dispatchEvent(new HashChangeEvent("hashchange"));

  const code = returned.get("code");
  if (!code) {
    const reason = returned.get("error_description") ?? returned.get("error");
    throw new Problem(401, { detail: `the provider has not signed you in: ${reason}` });
  }
  await request("PUT", "oidc", { query: { code, state, console_url: consoleUrl } });
  localStorage.removeItem(SIGNED_OUT);
}

/** The session at the provider continues. It would sign the same person in again without asking. */
export function askAgainAtProvider() {
  localStorage.setItem(SIGNED_OUT, "1");
}
