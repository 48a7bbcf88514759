// Requests to the JSON API (docs/http.md).

const BASE = new URL("../api/v1/", location.href);
const TIMEOUT_MS = 15000;

/** Emits "answer" for each answer, "away" if there is none, "login" if a sign-in is required. */
export const server = new EventTarget();

/** A request that failed. `code` and `why` come from the API. `code` is "away" if the server did not answer. */
export class ApiError extends Error {
  constructor(status, code, message, why) {
    super(message);
    Object.assign(this, { status, code, why });
  }

  /** Whether the same request may succeed later. */
  get temporary() {
    return this.status === 0 || this.status === 429 || this.status >= 500;
  }
}

/** Sends a request and returns its JSON. Parameters without a value are left out. Throws ApiError. */
export async function send(method, route, parameters = {}, body = undefined, timeoutMs = TIMEOUT_MS) {
  const url = new URL(route, BASE);
  for (const [name, value] of Object.entries(parameters)) {
    if (value != null && value !== "") url.searchParams.set(name, value);
  }
  let response, answer;
  try {
    response = await fetch(url, {
      method,
      headers: body && { "Content-Type": "application/json" },
      body: body && JSON.stringify(body),
      cache: "no-store",
      signal: AbortSignal.timeout(timeoutMs),
    });
    answer = await response.json();
  } catch {
    if (response && response.status >= 400 && response.status < 500) {
      throw new ApiError(response.status, null, `The server returned status ${response.status}.`);
    }
    server.dispatchEvent(new Event("away"));
    const doubt = method === "GET" ? "" : " The change may or may not have been applied.";
    throw new ApiError(0, "away", `The server is not responding.${doubt}`);
  }
  server.dispatchEvent(new Event("answer"));
  if (response.ok) return answer;
  if (answer.code === "login_required") server.dispatchEvent(new Event("login"));
  throw new ApiError(response.status, answer.code, answer.error ?? `Status ${response.status}.`, answer.why);
}

export const get = (route, parameters) => send("GET", route, parameters);
