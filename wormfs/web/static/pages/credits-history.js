// The past of one account: daily statements, and payments.
import { useGet } from "../core/api.js";
import { accountName, amountsOf, sum } from "../core/credits.js";
import { date, day } from "../core/format.js";
import { html, useState } from "../core/view.js";
import { show } from "../ui/dialogs.js";
import { Button, Card, Facts, Loaded, Table } from "../ui/parts.js";

const CHART_DAYS = 31;
const FIRST_ROWS = 7;
const ALL = { days: 400, payments: 1000 }; // the most that the ledger keeps, and sends
const KINDS = {
  storing: "Storing", keeping: "Keeping", transfer: "Transfer", purchase: "Purchase", gift: "Gift", closing: "Closing",
};

const unitsOf = (statement, kind) => sum(statement.lines.filter((line) => line.kind === kind), "units");
const otherUnits = (statement) => sum(statement.lines, "units") - unitsOf(statement, "keeping") - unitsOf(statement, "storing");
const Change = ({ amounts, units }) =>
  +units ? html`<span class=${units > 0 ? "gain" : ""}>${amounts.change(units)}</span>` : html`<span class="muted">–</span>`;

function showStatement(statement, amounts) {
  const lines = statement.lines.map(({ kind, subject, units }) =>
    [`${KINDS[kind]}${subject && `: ${accountName(subject)}`}`, html`<span class=${units > 0 ? "gain" : ""}>${units > 0 && "+"}${amounts.fine(units)}</span>`]);
  const facts = {
    "Opening balance": amounts.fine(statement.opening_units),
    ...Object.fromEntries(lines),
    "Closing balance": html`<b>${amounts.fine(statement.closing_units)}</b>`,
  };
  show(`Statement of ${day(statement.began_ns)}`, () => html`<div class="statement"><${Facts} of=${facts} /></div>`);
}

/** Two bars for each day, the newest on the right. The table has the figures. */
function Bars({ statements, amounts }) {
  const newest = statements[0].day;
  const shown = statements.filter((each) => newest - each.day < CHART_DAYS);
  const bars = shown.flatMap((each) => ["keeping", "storing"].map((kind, side) =>
    ({ kind, units: Math.abs(unitsOf(each, kind)), x: CHART_DAYS - 1 - (newest - each.day) + 0.12 + side * 0.4 })));
  const most = Math.max(...bars.map((bar) => bar.units));
  return most > 0 && html`
    <div class="bars">
      <p class="row">
        <small class="grow">${amounts.amount(most)} a day</small>
        <small><i class="swatch keeping" />earned</small><small><i class="swatch storing" />paid</small>
      </p>
      <svg viewBox="0 0 ${CHART_DAYS} 1" preserveAspectRatio="none" role="img" aria-label="Earned and paid, day by day">
        ${bars.map(({ kind, units, x }) => html`<rect class=${kind} x=${x} y=${1 - units / most} width="0.36" height=${units / most} />`)}
      </svg>
      <p class="row"><small class="grow">${CHART_DAYS - 1} days before</small><small>${day(statements[0].began_ns)}</small></p>
    </div>`;
}

/** A card that shows the newest rows of a list, and all on request. `load(all)`: the path and query. */
function History({ title, hint, load, rowsOf, columnsOf, above, ...table }) {
  const [all, setAll] = useState(false);
  const loaded = useGet(...load(all));
  const more = (all || (loaded.data && rowsOf(loaded.data).length > FIRST_ROWS)) &&
    html`<${Button} kind="small" onClick=${() => setAll(!all)}>${all ? "Show fewer" : "Show all"}<//>`;
  return html`
    <${Card} title=${title} hint=${hint} actions=${more}>
      <${Loaded} of=${loaded}>
        ${(data) => html`
          ${rowsOf(data).length > 0 && above?.(data)}
          <${Table} label=${title} rows=${rowsOf(data).slice(0, all ? undefined : FIRST_ROWS)} columns=${columnsOf(data)} ...${table} />`}
      <//>
    <//>`;
}

const statementColumns = (amounts) => ({
  Day: (each) => html`
    <button class="link" onClick=${() => showStatement(each, amounts)}>${day(each.began_ns)} <small class="serial">no. ${each.day + 1}</small></button>`,
  Earned: (each) => html`<${Change} amounts=${amounts} units=${unitsOf(each, "keeping")} />`,
  Paid: (each) => html`<${Change} amounts=${amounts} units=${unitsOf(each, "storing")} />`,
  Payments: (each) => html`<${Change} amounts=${amounts} units=${otherUnits(each)} />`,
  Balance: (each) => html`<b>${amounts.balance(each.closing_units)}</b>`,
});

export const Statements = ({ account }) => html`
  <${History} title="Daily statements" hint="Choose a day to see each share and disk."
    load=${(all) => ["/credits/statements", { account, days: all ? ALL.days : CHART_DAYS }]}
    rowsOf=${(data) => data.statements} columnsOf=${(data) => statementColumns(amountsOf(data))}
    above=${(data) => html`<${Bars} statements=${data.statements} amounts=${amountsOf(data)} />`}
    figures=${["Earned", "Paid", "Payments", "Balance"]} empty="Nothing is booked yet. The ledger books once an hour." />`;

function paymentText({ kind, giver, taker }, account) {
  if (kind !== "transfer" && taker === account) return KINDS[kind];
  return `${KINDS[kind]} ${giver === account ? `to ${accountName(taker)}` : `from ${accountName(giver)}`}`;
}

const paymentColumns = (amounts, account) => ({
  What: (each) => html`
    <span class="wraps short">${paymentText(each, account)}
      <small>${date(each.booked_ns)}${each.note && ` · ${each.note}`}</small></span>`,
  Credits: (each) => html`<${Change} amounts=${amounts} units=${each.giver === account ? -each.units : each.units} />`,
});

export const Payments = ({ account }) => html`
  <${History} title="Payments" hint="Transfers, purchases and gifts."
    load=${(all) => ["/credits/payments", { account, limit: all ? ALL.payments : FIRST_ROWS + 1 }]}
    rowsOf=${(data) => data.payments} columnsOf=${(data) => paymentColumns(amountsOf(data), data.account)}
    figures=${["Credits"]} empty="There are no payments." />`;
