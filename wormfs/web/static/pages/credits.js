// Storage credits: what an account has, earns and pays. Administrators also see all accounts and all hosts.
import { api, may, reloadAll, useGet, useLoaded } from "../core/api.js";
import { accountName, amountsOf, sum } from "../core/credits.js";
import { bytes, counted, date, duration } from "../core/format.js";
import { html, useEffect } from "../core/view.js";
import { Badge, Button, Card, Figure, Loaded, Notice, Page, Table, Tabs } from "../ui/parts.js";
import { createToken } from "./access-machines.js";
import { Payments, Statements } from "./credits-history.js";
import { HostedDisks } from "./credits-hosts.js";
import { buy, give, transfer } from "./credits-payments.js";

const RELOAD_MS = 30000;
const STANDINGS = {
  good: { tone: "good", word: "good" },
  warned: { tone: "warn", word: "runs out" },
  read_only: { tone: "bad", word: "read-only" },
  deletable: { tone: "bad", word: "files may be deleted" },
};
const OF_THE_LEDGER = { "(cluster)": "gets all charges, pays hosts and gifts", "(provider)": "its debt is the sum of all purchases" };

function Standing({ of: { standing, units } }) {
  const { tone, word } = STANDINGS[standing];
  return html`<${Badge} tone=${tone}>${standing === "warned" && units < 0 ? "in debt" : word}<//>`;
}

function Warning({ of: balance }) {
  if (balance.standing === "good") return null;
  const soon = `Its shares become read-only on ${date(balance.read_only_ns)} at the earliest.`;
  const kept = `No file is deleted before ${date(balance.kept_until_ns)}.`;
  const text = {
    warned: balance.units < 0 ? `This account is in debt. ${soon} ${kept}` : `This account runs out of credits within seven days. ${soon}`,
    read_only: `This account is in debt, so its shares are read-only. ${kept}`,
    deletable: "This account is in debt, so its shares are read-only. An administrator may delete its files now.",
  }[balance.standing];
  const remedy = `${balance.provider ? "buy credits, " : ""}ask somebody for a transfer, or add a disk that earns credits.`;
  return html`<${Notice} tone=${STANDINGS[balance.standing].tone} text=${text} remedy=${remedy} />`;
}

function Figures({ balance, amounts }) {
  const { units, hourly_units, disks, shares } = balance;
  let [lasts, why] = ["No end", hourly_units > 0 ? "it earns more than it pays" : "the balance does not fall"];
  if (hourly_units < 0) [lasts, why] = [duration((units / -hourly_units) * 3600), "if all stays as in the last hour"];
  if (units < 0) [lasts, why] = ["Used up", hourly_units > 0 ? "the debt gets smaller" : "the account needs credits"];
  return html`
    <section class="figures" aria-label="Summary">
      <${Figure} name="Balance" value=${amounts.balance(units)}>credits <${Standing} of=${balance} /><//>
      <${Figure} name="Earns a month" value=${amounts.monthly(sum(disks, "hourly_units"))}>
        ${disks.length ? `for ${bytes(sum(disks, "chunk_bytes"))} on ${counted(disks.length, "disk")}` : "no disk earns"}
      <//>
      <${Figure} name="Pays a month" value=${amounts.monthly(sum(shares, "hourly_units"))}>
        ${shares.length ? `for ${bytes(sum(shares, "chunk_bytes"))} in ${counted(shares.length, "share")}` : "for no share"}
      <//>
      <${Figure} name="Lasts" value=${lasts}>${why}<//>
    </section>`;
}

function Account({ balance }) {
  const { account } = balance;
  const amounts = amountsOf(balance);
  const hosts = useGet("/hosts");
  const shares = {
    Share: (each) => html`<b>${each.share}</b>`,
    "Size with parity": (each) => bytes(each.chunk_bytes),
    "A month": (each) => amounts.monthly(each.hourly_units),
  };
  const isHost = balance.disks.length > 0 || hosts.data?.disks.some((disk) => disk.owner === account);
  const earnings = html`
    <${Card} title="Earnings" hint="A disk earns one credit a month for each GiB that it keeps, times its reputation.">
      <${Loaded} of=${hosts}>
        ${({ disks }) => html`
          <${HostedDisks} disks=${disks.filter((disk) => disk.owner === account)} earnings=${balance.disks} amounts=${amounts}
            empty="This account has no hosted node. An administrator can make a token for one." />`}
      <//>
    <//>`;
  return html`
    <${Warning} of=${balance} />
    <${Figures} balance=${balance} amounts=${amounts} />
    ${isHost && earnings}
    <div class="columns uneven">
      <${Statements} account=${account} />
      <div class="stack">
        <${Card} title="Costs" hint="One credit a month for each GiB of chunks.">
          <${Table} label="Costs" rows=${balance.shares} columns=${shares} figures=${["Size with parity", "A month"]}
            empty="This account pays for no share." />
        <//>
        <${Payments} account=${account} />
        ${!isHost && earnings}
      </div>
    </div>`;
}

function Accounts() {
  const loaded = useGet("/credits/accounts");
  const own = useGet("/credits");
  const columns = (amounts) => ({
    Account: ({ account }) => (account in OF_THE_LEDGER
      ? html`<span class="wraps short">${account}<small>${OF_THE_LEDGER[account]}</small></span>`
      : html`<a class="link" href="#/credits/accounts/${account}">${accountName(account)}</a>`),
    Balance: (each) => html`<b>${amounts.balance(each.units)}</b>`,
    Standing: (each) => !(each.account in OF_THE_LEDGER) && html`<${Standing} of=${each} />`,
    "Earns a month": (each) => (each.disks.length ? amounts.monthly(sum(each.disks, "hourly_units")) : "–"),
    "Pays a month": (each) => (each.shares.length ? amounts.monthly(sum(each.shares, "hourly_units")) : "–"),
  });
  const rowsOf = ({ balances }) => balances.toSorted((a, b) => (a.account in OF_THE_LEDGER) - (b.account in OF_THE_LEDGER));
  return html`
    <${Card} title="All accounts" hint="Credits only move between accounts, so all balances sum to zero."
      actions=${own.data && html`<${Button} icon="plus" onClick=${() => give(own.data)}>Give credits<//>`}>
      <${Loaded} of=${loaded}>
        ${(data) => html`
          <${Table} label="All accounts" rows=${rowsOf(data)} columns=${columns(amountsOf(data.balances[0] ?? {}))}
            figures=${["Balance", "Standing", "Earns a month", "Pays a month"]} empty="Nothing is booked yet." />`}
      <//>
    <//>`;
}

async function loadHosts() {
  const [{ disks }, { balances }] = await Promise.all([api.get("/hosts"), api.get("/credits/accounts")]);
  const amounts = may("administer") && balances.length > 0 && amountsOf(balances[0]);
  return { disks, amounts, earnings: balances.flatMap((each) => each.disks) };
}

const Hosts = () => html`
  <${Card} title="All hosts" hint="Disks with a low reputation get fewer chunks, and earn less."
    actions=${html`<${Button} needs="administer" icon="plus" onClick=${() => createToken("host")}>Add a hosted node<//>`}>
    <${Loaded} of=${useLoaded(loadHosts, "hosts")}>
      ${(data) => html`<${HostedDisks} ...${data} withOwner empty="No hosted node has joined yet." />`}
    <//>
  <//>`;

const Actions = ({ balance }) => html`
  <${Button} onClick=${() => transfer(balance)}>Transfer<//>
  ${balance.provider && html`<${Button} kind="primary" icon="plus" onClick=${() => buy(balance)}>Buy credits<//>`}`;

/** `#/credits/accounts/user/anna` shows that account to an administrator. */
export function Credits({ rest: [wanted, ...other] }) {
  useEffect(() => {
    const timer = setInterval(() => document.hidden || reloadAll(), RELOAD_MS);
    return () => clearInterval(timer);
  }, []);
  const tabs = { own: "My account" };
  if (may("administer")) tabs.accounts = "All accounts";
  if (may("view")) tabs.hosts = "All hosts";
  const tab = Object.hasOwn(tabs, wanted) ? wanted : "own";
  const account = tab === "accounts" ? other.join("/") : "";
  const isOne = tab === "own" || account;
  const loaded = useGet(isOne && "/credits", { account });
  return html`
    <${Page} title="Credits${account && ` of ${accountName(account)}`}" actions=${loaded.data && html`<${Actions} balance=${loaded.data} />`}>
      ${may("view") && html`<${Tabs} page="credits" of=${tabs} current=${tab} />`}
      ${isOne
        ? html`<${Loaded} of=${loaded}>${(balance) => html`<${Account} key=${balance.account} balance=${balance} />`}<//>`
        : html`<${tab === "hosts" ? Hosts : Accounts} />`}
    <//>`;
}
