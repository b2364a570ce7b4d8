// The form that enqueues a job, or a copy of one.

import { isAllowed, post } from "./api.js";
import { formValues, h } from "./dom.js";
import { errorText, notify } from "./components.js";
import { parseJson, toJson } from "./json.js";

/** `like` is the id of the job to copy, if any. */
export function startForm(title, { name, args, queue, like = "" }, go) {
  if (!isAllowed("/api/jobs/start", queue || null)) return null;
  const start = async (event) => {
    event.preventDefault();
    const fields = formValues(event.currentTarget),
      pressed = event.currentTarget.querySelector("button");
    pressed.busy = pressed.disabled = true;
    try {
      const { id } = await post("/api/jobs/start", {
        name,
        like,
        queue: fields.queue.trim(),
        args: parseJson(fields.args.trim() || "{}"),
      });
      go(`/jobs/${id}`);
    } catch (error) {
      notify(error instanceof SyntaxError ? `Arguments: ${error.message}` : errorText(error), "bad");
    } finally {
      pressed.busy = pressed.disabled = false;
    }
  };
  return h(
    "details",
    { "data-key": "start" },
    h("summary", null, title),
    h(
      "form",
      { class: "form", onsubmit: start },
      h(
        "label",
        null,
        "Arguments, as JSON",
        h("textarea", { name: "args", rows: 6, class: "code", "data-own": true, spellcheck: "false" }, toJson(args, 2)),
      ),
      h("label", null, "Queue", h("input", { name: "queue", value: queue, "data-own": true, autocomplete: "off" })),
      h("div", { class: "acts" }, h("button", { class: "strong" }, "Enqueue")),
    ),
  );
}
