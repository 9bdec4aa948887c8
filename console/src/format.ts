// Numbers, sizes and times as text. A value that is not known becomes a dash.

type Measure = number | null | undefined;

export const UNKNOWN = "–";

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const fraction = new Intl.NumberFormat("en", { maximumFractionDigits: 2 });

function known(format: (value: number) => string) {
  return (value: Measure) => (value == null ? UNKNOWN : format(value));
}

export const count = known(whole.format);
export const compact = known((value) => (Math.abs(value) < 1 ? fraction : short).format(value));
export const rate = known((value) => `${compact(value)}/s`);
export const percent = known((share) => `${Math.round(share * 100)}%`);

/** Distinguishes a small share from none. */
export const smallPercent = known((share) => (share > 0 && share < 0.005 ? "<1%" : percent(share)));

export const bytes = known((value) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${Number((value / 1024 ** power).toFixed(power ? 1 : 0))} ${units[power]}`;
});

export const byteRate = known((value) => `${bytes(value)}/s`);

export const duration = known((seconds) => {
  if (seconds > 0 && seconds < 1) return `${compact(seconds * 1000)} ms`;
  if (seconds < 10) return `${Number(seconds.toFixed(1))} s`;

  const total = Math.round(seconds);
  const pair = (size: number, unit: string, restSize: number, restUnit: string) => {
    const rest = Math.floor((total % size) / restSize);
    return `${count(Math.floor(total / size))} ${unit}${rest ? ` ${rest} ${restUnit}` : ""}`;
  };
  if (total < 60) return `${total} s`;
  if (total < 3600) return pair(60, "min", 1, "s");
  return total < 86400 ? pair(3600, "h", 60, "min") : pair(86400, "d", 3600, "h");
});

/** Milliseconds since 1970 or RFC 3339, in the browser's time zone. */
export function preciseTime(value: Measure | string): string {
  if (value == null) return UNKNOWN;

  const date = new Date(value);
  const local = new Date(date.getTime() - date.getTimezoneOffset() * 60_000);
  // A producer can set a timestamp that is outside the range of a date.
  return Number.isNaN(local.getTime()) ? String(value) : local.toISOString().replace("T", " ").slice(0, -1);
}

export function time(value: Measure | string): string {
  return preciseTime(value).replace(/\.\d+$/, "");
}

export function plural(amount: number, noun: string): string {
  return `${count(amount)} ${noun}${amount === 1 ? "" : "s"}`;
}

/** `at_risk` and `AtRisk` become `At risk`. */
export function words(name: string): string {
  const text = name
    .replace(/([a-z])([A-Z])/g, "$1 $2")
    .replace(/[_-]/g, " ")
    .toLowerCase();
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** The server's messages begin in lower case and have no period. */
export function sentence(message: string): string {
  return message.replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase()).replace(/[^.?!]$/, "$&.");
}
