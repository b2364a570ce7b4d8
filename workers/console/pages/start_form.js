// The form that enqueues a job, or a copy of one.

import { isAllowed } from "./api.js";
import { argumentFields, withModels } from "./argument_fields.js";
import { formValues, h } from "./dom.js";
import { errorText, notify } from "./components.js";
import { draftPlace } from "./drafts.js";
import { toJson, parseObject } from "./json.js";
import { confirmPlan } from "./plan_dialog.js";
import { mayHaveSecrets } from "./schedule_draft.js";

/** What `startForm` needs for a function, or for a copy of the job `like`. An empty queue is the declared one. */
export async function startDraft({ name, args = {}, queue = "", like = "", signature = null }) {
  const place = await draftPlace(`start ${name} ${like}`);
  const typed = () => ({ args: new Map() });
  const draft = place.find(({ edits }) => ({ edits, typed: typed() })) ?? { edits: {}, typed: typed() };
  return { name, like, signature, place, draft, given: { args: toJson(args, 2), queue } };
}

export function startForm(title, { name, like, signature, place, draft: own, given }, { go, draw }) {
  const draft = { ...(place.find() ?? own) };
  draft.fields = { ...given, ...draft.edits };
  if (!isAllowed("/api/v1/jobs/start", given.queue || signature?.queue || null)) return null;
  const onChange = () => {
    place.keep({ edits: draft.edits, typed: draft.typed }, mayHaveSecrets(draft.edits.args ?? "", signature));
    draw();
  };
  const oninput = ({ target }) => {
    draft.edits[target.name] = target.value;
    draft.typed[target.name]?.clear();
    onChange();
  };
  const start = async (event) => {
    event.preventDefault();
    const queue = formValues(event.currentTarget).queue.trim(),
      pressed = event.currentTarget.querySelector("button.strong");
    try {
      for (const { fault } of draft.typed.args.values()) if (fault) throw new Error(fault);
      const args = withModels(signature?.schema, parseObject(draft.fields.args.trim()));
      const body = { name, like, args, options: queue ? { queue } : {} };
      pressed.busy = pressed.disabled = true;
      const enqueued = await confirmPlan("Enqueue", "/api/v1/jobs", body, { subject: name, done: () => {} });
      if (!enqueued) return;
      const { id, warnings } = enqueued;
      place.discard();
      notify([`${name} is enqueued`, ...warnings].join("; "), warnings.length ? "bad" : "good");
      go(`/jobs/${id}`);
    } catch (error) {
      notify(error instanceof SyntaxError ? `Arguments: ${error.message}` : errorText(error, name), "bad");
    } finally {
      pressed.busy = pressed.disabled = false;
    }
  };
  const json = h(
    "label",
    null,
    "Arguments, as JSON",
    h("textarea", { name: "args", rows: 6, class: "code", spellcheck: "false", oninput }, draft.fields.args),
  );
  const placeholder = signature?.queue ? `default: ${signature.queue}` : "the function's default";
  const discard = () => {
    place.discard();
    Object.assign(own, { edits: {}, typed: { args: new Map() } });
    draw();
  };
  return h(
    "details",
    { "data-key": "start", open: Boolean(place.find()) },
    h("summary", null, title),
    h(
      "form",
      { class: "form editor", onsubmit: start },
      signature?.schema
        ? [
            signature.schema.description && h("p", { class: "quiet" }, signature.schema.description),
            argumentFields(draft, "args", signature.schema, onChange),
            h("details", null, h("summary", null, "Edit as JSON"), json),
          ]
        : json,
      h(
        "label",
        null,
        "Queue",
        h("input", { name: "queue", value: draft.fields.queue, placeholder, oninput, autocomplete: "off" }),
      ),
      h(
        "div",
        { class: "acts" },
        h("button", { class: "strong" }, "Enqueue"),
        place.find() && h("button", { type: "button", onclick: discard }, "Discard"),
      ),
    ),
  );
}
