// Asks the web process. A request never throws: it ends with a response, or with the reason why there is none.

const RESPONSE_MS = 6000;

/** Return the JSON at a URL, or else {failure}. That has a `reason` for people, and says whether the nodes are `silent`
 * or the request was `refused`, so that it is no use to repeat it. */
export async function ask(url) {
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(RESPONSE_MS) });
    const content = await response.json();
    if (response.ok) return content;
    const { code, message } = content.error;
    const silent = code === "not-reached";
    return { failure: { reason: silent ? "no node responds" : message, detail: message, silent, refused: response.status < 500 } };
  } catch (error) {
    return { failure: { reason: "no node responds, because dynafast web cannot be reached", detail: error.message } };
  }
}
