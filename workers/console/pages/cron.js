// Between a cron expression and the days and times of the pickers, which express only some expressions.

export const WEEKDAYS = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]; // numbered from 1

const MACROS = new Map([
  ["@daily", "0 0 * * *"],
  ["@weekly", "0 0 * * 0"],
  ["@monthly", "0 0 1 * *"],
]);
const TIMES_MAX = 12;

/** The numbers from one to another, including both. */
export const range = (low, high) => Array.from({ length: high - low + 1 }, (_, at) => low + at);

const sorted = (numbers) => [...new Set(numbers)].sort((a, b) => a - b);
const padded = (number) => String(number).padStart(2, "0");

/** The {type, days, times} that mean exactly what an expression does; null if there are none. */
export function parseCron(line) {
  const fields = (MACROS.get(line) ?? line).trim().split(/\s+/);
  const [minute, hour, day, month, weekday] = fields;
  if (fields.length !== 5 || month !== "*" || (day !== "*" && weekday !== "*")) return null;
  const days = day === "*" ? weekdaysOf(weekday) : numbersOf(day, 1, 31);
  const [minutes, hours] = [numbersOf(minute, 0, 59), numbersOf(hour, 0, 23)];
  if (!days || !minutes || !hours || minutes.length * hours.length > TIMES_MAX) return null;
  const times = hours.flatMap((each) => minutes.map((past) => `${padded(each)}:${padded(past)}`));
  return { type: day === "*" ? "weekly" : "monthly", days, times };
}

/** The expression for days and times. Throws if there is none that means exactly these. */
export function toCron({ type, days, times }) {
  if (!days.length) throw new Error("Choose at least one day.");
  if (times.includes("")) throw new Error("Enter a time.");
  const [hours, minutes] = [0, 1].map((part) => sorted(times.map((each) => Number(each.split(":")[part]))));
  if (hours.length * minutes.length !== new Set(times).size)
    throw new Error(
      "All hours need the same minutes, such as 09:30 and 17:30. For other times, add a second schedule.",
    );
  if (type === "monthly") return `${minutes} ${hours} ${sorted(days)} * *`;
  const names = sorted(days).map((each) => WEEKDAYS[each - 1].toUpperCase());
  return `${minutes} ${hours} * * ${days.length === 7 ? "*" : names.join().replace(/^MON,TUE,WED,THU,FRI$/, "MON-FRI")}`;
}

function weekdaysOf(field) {
  if (field === "*") return range(1, 7);
  const numbered = WEEKDAYS.reduce((text, name, at) => text.replace(new RegExp(`\\b${name}\\b`, "gi"), at + 1), field);
  const days = numbersOf(numbered, 0, 7);
  return days && sorted(days.map((each) => each || 7));
}

/** The values of a list of numbers and rising ranges; null for anything else. */
function numbersOf(field, least, most) {
  const found = [];
  for (const part of field.split(",")) {
    const [low, high = low] = part.split("-").map(Number);
    if (!/^\d+(-\d+)?$/.test(part) || low < least || high > most || (part.includes("-") && low >= high)) return null;
    found.push(...range(low, high));
  }
  return sorted(found);
}
