// The status beside the navigation. It says "live" only while the page is known to be current.

const SLOW_MS = 3_000; // a page that takes longer to load is not current

const live = document.getElementById("live");

/** What the status follows from. */
export const status = {
  outage: "", // why the last question for news has failed
  failure: "", // why the last load has failed
  remark: "", // in place of "live", for a page that does not follow the cluster
  isShown: false, // whether there is a page with data
  behindSince: 0, // when the page was found to be behind; 0 if it is not
  askingSince: 0, // when the open question for news was sent; 0 if there is none
};

export function drawStatus() {
  const { outage, failure, remark, isShown, behindSince, askingSince } = status;
  const problem = outage || failure;
  const isBehind = [behindSince, askingSince].some((since) => since > 0 && Date.now() - since > SLOW_MS);
  const state = !isShown ? "" : remark || (isBehind ? "updating…" : "live");
  const text = problem ? `${problem} This page may be out of date. Retrying automatically.` : state;
  document.body.classList.toggle("lost", Boolean(problem));
  live.classList.toggle("behind", text !== "live");
  if (live.textContent !== text) live.textContent = text;
}
