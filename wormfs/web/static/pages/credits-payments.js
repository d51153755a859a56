// Dialogs that move credits. Each has one request id, so a second click after a lost answer pays once.
import { api } from "../core/api.js";
import { accountName, amountsOf } from "../core/credits.js";
import { ask } from "../ui/dialogs.js";

const AMOUNT = { label: "Credits", inputmode: "decimal", hint: "One credit stores one GiB of chunks for 30 days." };
const TO = { label: "To", autocapitalize: "none", hint: "The name of a user." };
const NOTE = { label: "Note", optional: true, maxlength: 200, hint: "The other side sees it." };

/** `ledger`: a balance, for its units. `more`: further fields of the request. */
function askPayment(title, path, ledger, { more, done, ...form }) {
  const [amounts, request_id] = [amountsOf(ledger), crypto.randomUUID()];
  ask(title, {
    ...form,
    async run({ credits, ...values }) {
      const payment = await api.post(path, { ...more, ...values, units: amounts.parse(credits), request_id });
      return `${amounts.amount(payment.units)} credits ${done} ${accountName(payment.taker)}.`;
    },
  });
}

export const transfer = (balance) => askPayment("Transfer credits", "/credits/transfers", balance, {
  text: `The balance of ${accountName(balance.account)} is ${amountsOf(balance).balance(balance.units)}. ` +
    "Nobody can take a transfer back.",
  fields: { to: TO, credits: AMOUNT, note: NOTE },
  verb: "Transfer",
  more: { account: balance.account },
  done: "went to",
});

export const buy = (balance) => askPayment("Buy credits", "/credits/purchases", balance, {
  text: balance.provider === "mock" && "This cluster has the mock provider, which takes no money.",
  fields: { credits: AMOUNT, card_token: { label: "Card token", value: balance.provider === "mock" ? "test" : "" } },
  verb: "Buy",
  more: { account: balance.account },
  done: "were bought for",
});

export const give = (ledger, to = "") => askPayment("Give credits", "/credits/gifts", ledger, {
  text: "The credits come from the cluster's own account.",
  fields: { to: { ...TO, value: to }, credits: AMOUNT, note: NOTE },
  verb: "Give",
  done: "went to",
});
