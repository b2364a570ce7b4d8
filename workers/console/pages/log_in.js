// The log-in form, shown if the cluster has users.

import { post } from "./api.js";
import { formValues, h } from "./dom.js";

/** The log-in form. `done` is called after a successful log-in. */
export function logInPage(done, hasExpired = false) {
  const problem = h("p", { class: "bad", role: "alert" }, hasExpired && "Your login has expired. Log in again.");
  const enter = async (event) => {
    event.preventDefault();
    const form = event.currentTarget;
    const pressed = form.querySelector("button");
    pressed.disabled = true;
    problem.textContent = "";
    try {
      await post("/api/log-in", formValues(form));
      await done();
    } catch (error) {
      problem.textContent = error.status === 401 ? "The user name or password is incorrect." : error.message;
      form.querySelector("[name=password]").select();
    } finally {
      pressed.disabled = false;
    }
  };
  return h(
    "form",
    { class: "form log-in", onsubmit: enter },
    h("h1", null, "Log in"),
    h("p", { class: "quiet" }, "Log in as a user of the cluster. You have the permissions of this user."),
    h(
      "label",
      null,
      "User",
      h("input", {
        name: "user",
        required: true,
        autocomplete: "username",
        autocapitalize: "none",
        spellcheck: "false",
        autofocus: true,
      }),
    ),
    h(
      "label",
      null,
      "Password",
      h("input", { name: "password", type: "password", required: true, autocomplete: "current-password" }),
    ),
    problem,
    h("div", { class: "acts" }, h("button", { class: "strong" }, "Log in")),
  );
}
