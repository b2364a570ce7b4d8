// The form that enqueues a job, or a copy of one.

import { isAllowed, post } from "./api.js";
import { formValues, h } from "./dom.js";
import { askToConfirm, errorText, jsonText, notify } from "./components.js";
import { parseTyped, toJson } from "./json.js";

/** `like` is the id of the job to copy, if any. */
export function startForm(title, { name, args, queue, like = "" }, go) {
  if (!isAllowed("/api/jobs/start", queue || null)) return null;
  const start = async (event) => {
    event.preventDefault();
    const fields = formValues(event.currentTarget),
      pressed = event.currentTarget.querySelector("button");
    try {
      const body = { name, like, queue: fields.queue.trim(), args: parseTyped(fields.args.trim() || "{}") };
      if (!(await askToConfirm(`Enqueue ${name} with these arguments?`, "Enqueue", jsonText(body.args)))) return;
      pressed.busy = pressed.disabled = true;
      const { id } = await post("/api/jobs/start", body);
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
