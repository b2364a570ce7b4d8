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

const digitsOf = (number) => number.replace(/e.*|[-.]/gi, "").replace(/^0+|0+$/g, "");

/** Like parseJson, for what a person has typed. Throws RangeError if a number would lose digits. */
export function parseTyped(text) {
  const value = parseJson(text);
  const isRounded = (token) => /^-?\d+[.e]/i.test(token) && digitsOf(token) !== digitsOf(String(Number(token)));
  const lost = text.match(TEXT_OR_NUMBER)?.find(isRounded);
  if (lost)
    throw new RangeError(`The number ${lost} would be rounded to ${Number(lost)}. For a Decimal, put it in quotes.`);
  return value;
}

/** Like JSON.stringify. */
export function toJson(value, indent = 0, replace = (_name, each) => each) {
  const marked = JSON.stringify(
    value,
    (name, each) => (typeof each === "bigint" ? MARK + each : replace(name, each)),
    indent,
  );
  return marked?.replace(new RegExp(`"${MARK}(-?\\d+)"`, "g"), "$1");
}

/** Whether codecs have encoded a value; see coord.workers.jobs.fields.encoded. */
export const isEncoded = (value) => typeof value === "string" && /^@encoded\([\w. -]*\)[\w+/=]/.test(value);

/** JSON for people: without the bytes of encoded values, and without the marks of their codecs. */
export const displayJson = (value, indent = 0) =>
  toJson(value, indent, (name, each) =>
    name.startsWith("@codec.") ? undefined : isEncoded(each) ? "(encoded)" : each,
  );

/** Arguments or parameters from JSON. Throws if the text is not an object. */
export function parseObject(text) {
  const found = parseTyped(text || "{}");
  if (!isObject(found)) throw new SyntaxError('The JSON must be an object, such as {"to": "all"}.');
  return found;
}

export const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);
