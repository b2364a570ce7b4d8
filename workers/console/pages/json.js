// JSON with exact integers: those beyond 2^53, such as the ids of other systems, are BigInts.

const MARK = `bigint-${crypto.getRandomValues(new Uint32Array(4)).join("-")}:`; // no user's text has it
const TEXT_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

const isLarge = (token) => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));

/** Like JSON.parse. */
export function parseJson(text) {
  const rounded = JSON.parse(text); // first, so that an error names its true position
  if (!/\d{16}/.test(text)) return rounded;
  const marked = text.replace(TEXT_OR_NUMBER, (token) => (isLarge(token) ? `"${MARK}${token}"` : token));
  return JSON.parse(marked, (_, value) =>
    typeof value === "string" && value.startsWith(MARK) ? BigInt(value.slice(MARK.length)) : value,
  );
}

/** Like JSON.stringify. */
export function toJson(value, indent = 0) {
  const marked = JSON.stringify(value, (_, each) => (typeof each === "bigint" ? MARK + each : each), indent);
  return marked?.replace(new RegExp(`"${MARK}(-?\\d+)"`, "g"), "$1");
}
