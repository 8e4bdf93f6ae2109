// Numbers as people read them.

const whole = new Intl.NumberFormat("en");

/** 1234567 as 1,234,567. */
export const count = (n) => (n == null ? "–" : whole.format(n));

/** A rate in three digits: 0, 0.4, 12, 1,250, 38.2 k, 1.20 M. */
export function rate(n) {
  if (n == null) return "–";
  if (n === 0) return "0";
  if (n < 10) return n.toFixed(1);
  if (n < 10_000) return whole.format(Math.round(n));
  if (n < 1e6) return (n / 1e3).toPrecision(3) + " k";
  return (n / 1e6).toPrecision(3) + " M";
}

/** A number of bytes, in the unit that suits it. */
export function byteSize(n) {
  if (n == null) return "–";
  for (const unit of ["B", "KiB", "MiB", "GiB"]) {
    if (n < 1024) return (n < 10 && unit !== "B" ? n.toFixed(1) : Math.round(n)) + " " + unit;
    n /= 1024;
  }
  return n.toFixed(1) + " TiB";
}

/** Seconds as the two largest units: 3 d 4 h, 12 min 5 s. */
export function duration(s) {
  if (s == null) return "–";
  s = Math.round(s);
  const parts = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]];
  const first = parts.findIndex(([, length]) => s >= length);
  if (first < 0) return "0 s";
  return parts
    .slice(first, first + 2)
    .map(([unit, length]) => {
      const n = Math.floor(s / length);
      s -= n * length;
      return n ? `${n} ${unit}` : "";
    })
    .join(" ")
    .trim();
}

/** A time of today without its date. */
export function clock(text) {
  const t = new Date(text);
  const time = t.toLocaleTimeString([], { hour12: false });
  return t.toDateString() === new Date().toDateString() ? time : `${t.toLocaleDateString()} ${time}`;
}
