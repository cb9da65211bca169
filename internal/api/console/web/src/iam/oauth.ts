// Signing in: the authorization code flow with PKCE (RFC 7636), or a pasted token.

import { Code, ConnectError } from "@connectrpc/connect";
import { send, serverURL } from "../api/transport";
import { Stored } from "../ui/stored";
import { toast } from "../ui/Toast";
import { admin, rest } from "./api";
import { session, setSession } from "./session";

/** The sign-in that this tab has begun. The federation is "" for a sign-in with a user account. */
const pending = new Stored<{ federation: string; state: string; verifier: string; returnTo: string }>("iam-sign-in");

/** The federation of the last sign-in in this browser. */
export const lastFederation = new Stored<string>("iam-federation", "localStorage");

/** Each federation has its own redirect URI, so a response shows whose client it is for (RFC 9700, 4.4.2.2). */
export const redirectURI = (federation: string) => new URL(`console/callback/${callbackName(federation)}`, serverURL).href;
const callbackName = (federation: string) => federation || "users";

export const signInLink = (federation: string) => new URL(`console/#/iam?federation=${federation}`, serverURL).href;

const base64url = (bytes: Uint8Array) =>
  btoa(String.fromCharCode(...bytes))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
const random = () => base64url(crypto.getRandomValues(new Uint8Array(32)));
const refusal = (message: string) => new ConnectError(message, Code.FailedPrecondition);

/** Redirects to the identity provider. returnTo is the page of the console to show after the sign-in. */
export async function beginSignIn(federation: string, returnTo: string) {
  if (!isSecureContext) throw refusal("Browsers allow this sign-in only over HTTPS. Open the console with HTTPS, or paste a token.");
  const { authorizationEndpoint, clientId, scopes } = (await admin.getIdentityProvider({ federationId: federation, consoleSignIn: true }))
    .consoleSignIn!;
  const url = new URL(authorizationEndpoint);
  if (!/^https?:$/.test(url.protocol)) throw refusal("The identity provider has no valid address.");
  const [state, verifier] = [random(), random()];
  const challenge = base64url(new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier))));
  const request = {
    response_type: "code",
    client_id: clientId,
    redirect_uri: redirectURI(federation),
    scope: scopes.join(" "),
    state,
    nonce: challenge, // the server compares it with the verifier
    code_challenge: challenge,
    code_challenge_method: "S256",
  };
  for (const [name, value] of Object.entries(request)) url.searchParams.set(name, value);
  pending.set({ federation, state, verifier, returnTo });
  location.assign(url);
}

/** Handles the identity provider's response. It returns the page at which the sign-in began, and an error if the sign-in failed. */
export async function finishSignIn(callback: string, response: URLSearchParams): Promise<{ returnTo: string; error?: unknown }> {
  const began = pending.get();
  if (!began || response.get("state") !== began.state) {
    return { returnTo: "/iam", error: refusal("This sign-in did not begin in this tab, or has been used. Sign in again.") };
  }
  pending.set(undefined);
  const { federation, verifier, returnTo } = began;
  try {
    if (callback !== callbackName(federation)) throw refusal("The response is from another identity provider than the one you chose.");
    const code = response.get("code");
    if (!code)
      throw refusal(`The identity provider has refused the sign-in: ${response.get("error_description") ?? response.get("error")}`);
    const form = { code, code_verifier: verifier, redirect_uri: redirectURI(federation), iss: response.get("iss") ?? "" };
    await adopt(await redeem({ grant_type: "authorization_code", audience: federation, ...form }), false);
    lastFederation.set(federation);
    return { returnTo };
  } catch (error) {
    return { returnTo, error };
  }
}

async function redeem(form: Record<string, string>): Promise<string> {
  const response = await send(new URL("oauth/token", serverURL), { method: "POST", body: new URLSearchParams(form) });
  const reply = await response.json().catch(() => ({}));
  if (reply.access_token) return reply.access_token;
  const id = response.headers.get("x-request-id");
  throw refusal((reply.error_description ?? `The response has the status ${response.status}`) + (id ? ` (request ID ${id})` : ""));
}

/** Starts a session with a token, if the server accepts it. */
export async function adopt(token: string, isPasted: boolean) {
  if (!/^[!-~]+$/.test(token)) throw refusal("This is not an IAM token.");
  const { caller, name } = await admin.getCaller({}, { headers: { Authorization: `Bearer ${token}` } }).catch((e: ConnectError) => {
    throw e.code === Code.Unauthenticated ? refusal(e.rawMessage) : e;
  });
  if (!caller?.expiresAt) throw refusal("This is not an IAM token.");
  setSession({ token, isPasted, name, subjectId: caller.subject!.id, expiresAt: Number(caller.expiresAt) * 1000 });
}

export async function signOut() {
  const { token, isPasted } = session.get()!;
  const revoked = isPasted || rest("POST", "iam/v1/tokens:revoke", { iamToken: token }).catch(() => false);
  setSession(undefined);
  toast((await revoked) ? "You are signed out." : "This tab is signed out, but the server has not revoked the token.");
}
