// Requests to the gateway.

/** A failed request. The message comes from the gateway, if it responded. */
export class RequestError extends Error {
  constructor(status, text) {
    super(text.trim() || `the gateway responded with status ${status}`);
    this.status = status;
  }
}

/** The logged-in user, and a callback for when the session ends. */
export const session = { user: { grants: [] }, ended() {} };

/** Percent-encode a grid path for use in a URL. */
export function encoded(path) {
  return path.split("/").map(encodeURIComponent).join("/");
}

/** Return the path of `name` in a folder. */
export function within(folder, name) {
  return folder === "/" ? `/${name}` : `${folder}/${name}`;
}

/** Return the URL of a file or folder. */
export function address(path) {
  return `/page/files${encoded(path)}`;
}

/** Explain a timeout, using the gateway's readiness check to see whether the grid is unreachable. */
async function explainTimeout(seconds) {
  const answer = await fetch("/health/ready").catch(() => null);
  return answer?.status === 503 ? answer.text() : `the request timed out after ${seconds} s`;
}

/** Send a request and return the JSON response, or null if it has no body. */
export async function ask(method, target, body, seconds = 60) {
  let answer;
  try {
    answer = await fetch(target, {
      method,
      body: body === undefined ? undefined : JSON.stringify(body),
      signal: AbortSignal.timeout(seconds * 1000),
    });
  } catch (error) {
    throw new RequestError(0, error.name === "TimeoutError"
      ? await explainTimeout(seconds)
      : "cannot reach the gateway; check your network connection");
  }
  if (!answer.ok) {
    if (answer.status === 401) session.ended();
    throw new RequestError(answer.status, await answer.text());
  }
  return answer.status === 204 ? null : answer.json();
}
