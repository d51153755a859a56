// Amounts of storage credits. The API counts whole units, in 64-bit strings; people read and type credits.
import { Problem } from "./api.js";

const MONTH_HOURS = 30 * 24;
const FIGURES = { maximumFractionDigits: 2, maximumSignificantDigits: 3, roundingPriority: "morePrecision" };
const ROUNDED = new Intl.NumberFormat("en", FIGURES);
const ROUNDED_DOWN = new Intl.NumberFormat("en", { ...FIGURES, roundingMode: "floor" });
const FINE = new Intl.NumberFormat("en", { minimumFractionDigits: 6, maximumFractionDigits: 6 });

export const sum = (rows, field) => rows.reduce((total, row) => total + Number(row[field]), 0);
export const percent = (thousandths) => `${thousandths / 10}%`;
/** `anna` for `user/anna`. Other accounts keep their names. */
export const accountName = (account) => account.replace(/^user\//, "");

/** The ways to write amounts, for a ledger with so many units in one credit. */
export function amountsOf({ credit_units }) {
  const text = (format, units) => format.format(units / credit_units || 0).replace("-", "−");
  return {
    /** Never more than the account has: the person may want to transfer all of it. */
    balance: (units) => text(ROUNDED_DOWN, units),
    amount: (units) => text(ROUNDED, units),
    change: (units) => `${units > 0 ? "+" : ""}${text(ROUNDED, units)}`,
    /** For lines that the reader adds up. */
    fine: (units) => text(FINE, units),
    monthly: (hourlyUnits) => text(ROUNDED, hourlyUnits * MONTH_HOURS),
    /** The units of what a person has typed, such as `2.5`; exact, and rounded down to a whole unit. */
    parse(typed) {
      const [, whole, fraction = ""] = /^(\d{0,9})(?:\.(\d{1,12}))?$/.exec(typed.trim()) ?? [];
      if (!whole && !fraction) throw new Problem({ detail: "this is no amount", remedy: "write a number such as 2.5" });
      return `${(BigInt(whole + fraction) * BigInt(credit_units)) / 10n ** BigInt(fraction.length)}`;
    },
  };
}
